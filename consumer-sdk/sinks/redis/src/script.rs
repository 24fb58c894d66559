//! The Lua scripts. `KEYS[1]` is the fence key, a hash.
//!
//! Epochs are compared as text of twenty digits: a number of Lua is a double. Offsets are only ever compared for being
//! the same text, and are computed outside.

use redis::Script;

/// Fields of the fence, in the order in which they are read.
pub(crate) const FIELDS: [&str; 6] =
    ["epoch", "holder", "next_offset", "sequence", "displaced", "damaged"];

const ROW: &str = "\
local F = KEYS[1]
local function row()
  return redis.call('HMGET', F, 'epoch', 'holder', 'next_offset', 'sequence', 'displaced', 'damaged')
end
";

/// Raises the fence: epoch, holder. Answers the row. The key never expires. A repeated registration writes
/// too, so that `WAIT` after it waits for something.
const REGISTER: &str = "\
local found = row()
if not found[1] then
  redis.call('HSET', F, 'epoch', ARGV[1], 'holder', ARGV[2], 'sequence', '0')
elseif found[1] < ARGV[1] then
  redis.call('HSET', F, 'epoch', ARGV[1], 'holder', ARGV[2], 'displaced', found[1])
elseif found[1] == ARGV[1] and found[2] == ARGV[2] then
  redis.call('HSET', F, 'holder', ARGV[2])
end
redis.call('PERSIST', F)
return row()
";

/// Fails unless the user may run what a registration runs. Changes nothing. Redis 6 has no `acl_check_cmd`.
const CHECK_ACCESS: &str = "\
redis.call('PERSIST', F)
if redis.acl_check_cmd and not redis.acl_check_cmd('HSET', F, 'epoch', '') then
  return redis.error_reply('NOPERM this user may not run HSET')
end
return row()
";

/// Shuts out a write in doubt that has not arrived yet: epoch, its sequence, that plus 2. Answers the row. Writes in any
/// case under the epoch, so that `WAIT` after it waits for something.
const SETTLE: &str = "\
local found = row()
if found[1] == ARGV[1] then
  if found[4] == ARGV[2] then
    redis.call('HSET', F, 'sequence', ARGV[3])
  else
    redis.call('HSET', F, 'epoch', ARGV[1])
  end
end
return row()
";

/// Compares: epoch and sequence as read, new offset, new sequence; the payload begins at `ARGV[5]`.
const COMPARE: &str = "\
local found = row()
if found[6] then return {'damaged', found, found[6]} end
if found[1] ~= ARGV[1] or found[4] ~= ARGV[2] then return {'row', found} end
";

/// Answers what must be said when a write stopped half-way: nothing can be taken back, so nobody goes on until someone
/// has looked.
const DAMAGED: &str = "\
local function damaged(text)
  redis.call('HSET', F, 'damaged', text)
  return {'damaged', found, text}
end
";

/// The payload as commands: for each the type that its key must have, the type that it leaves, its check, how many words,
/// the words. All are looked at, as they will find the keys, before the first is run.
const COMMANDS: &str = "\
local commands, kinds, at = {}, {}, 5
-- What earlier commands leave in each key, by field ('' for a string), and the keys whose stored content they discard.
local values, replaced = {}, {}
local function note(name, key, words)
  if name == 'SET' or name == 'DEL' then values[key], replaced[key] = {}, true end
  if name == 'SET' then values[key][''] = words[3] end
  if name == 'APPEND' then values[key][''] = 'appended' end
  if name == 'HSET' then for i = 3, #words, 2 do values[key][words[i]] = words[i + 1] end end
  if name == 'HDEL' then for i = 3, #words do values[key][words[i]] = false end end
end
local function current(key, field)
  local value = values[key][field or '']
  if value ~= nil or replaced[key] then return value end
  if field then return redis.call('HGET', key, field) end
  return redis.call('GET', key)
end
while at <= #ARGV do
  local wanted, left, check, count = ARGV[at], ARGV[at + 1], ARGV[at + 2], tonumber(ARGV[at + 3])
  local words = {unpack(ARGV, at + 4, at + 3 + count)}
  local key = words[2]
  local kind = kinds[key] or redis.call('TYPE', key).ok
  if wanted ~= 'any' and kind ~= 'none' and kind ~= wanted then
    return {'refused', found, words[1] .. ': the key holds a ' .. kind}
  end
  if redis.acl_check_cmd and not redis.acl_check_cmd(unpack(words)) then
    return {'refused', found, 'NOPERM this user may not run ' .. words[1] .. ' on ' .. key}
  end
  values[key] = values[key] or {}
  local number = check ~= '' and current(key, check == 'field' and words[3])
  if number and number ~= '0' and not (#number <= 18 and string.find(number, '^%-?[1-9]%d*$')) then
    return {'refused', found, words[1] .. ': the value is not a whole number of up to 18 digits'}
  end
  note(words[1], key, words)
  if left == 'same' then kinds[key] = kind else kinds[key] = left end
  commands[#commands + 1] = words
  at = at + 4 + count
end
for done, words in ipairs(commands) do
  local reply = redis.pcall(unpack(words))
  if type(reply) == 'table' and reply.err then
    if done == 1 then return {'refused', found, reply.err} end
    return damaged('command ' .. done .. ' of ' .. #commands .. ' failed after the others were in: ' .. reply.err)
  end
end
";

/// The payload as the arguments of a body of the caller's.
const BODY_BEFORE: &str = "\
local function body(KEYS, ARGV)
";

/// Redis counts the changes to its data, which shows whether the body wrote. Without that counter, an error counts as damage.
const BODY_AFTER: &str = "
end
local keys, arguments = {}, {}
for i = 2, #KEYS do keys[#keys + 1] = KEYS[i] end
for i = 5, #ARGV do arguments[#arguments + 1] = ARGV[i] end
local function changes()
  local info = redis.pcall('INFO', 'persistence')
  return type(info) == 'string' and string.match(info, 'rdb_changes_since_last_save:(%d+)')
end
local before = changes()
local ran, result = pcall(body, keys, arguments)
local failure = type(result) == 'table' and result.err
if failure or not ran then
  failure = tostring(failure or result)
  if not before or changes() ~= before then return damaged('the script failed on its way: ' .. failure) end
  return {ran and 'refused' or 'raised', found, failure}
end
if type(result) == 'string' and changes() == before then return {'refused', found, result} end
";

const MOVE: &str = "\
redis.call('HSET', F, 'next_offset', ARGV[3], 'sequence', ARGV[4])
return {'written', found}
";

/// The sink's own scripts.
#[derive(Debug)]
pub(crate) struct Scripts {
    pub(crate) check_access: Script,
    pub(crate) register: Script,
    pub(crate) settle: Script,
    pub(crate) commands: Script,
}

impl Scripts {
    pub(crate) fn new() -> Self {
        Self {
            check_access: Script::new(&format!("{ROW}{CHECK_ACCESS}")),
            register: Script::new(&format!("{ROW}{REGISTER}")),
            settle: Script::new(&format!("{ROW}{SETTLE}")),
            commands: write_with(COMMANDS),
        }
    }
}

fn write_with(payload: &str) -> Script {
    Script::new(&format!("{ROW}{COMPARE}{DAMAGED}{payload}{MOVE}"))
}

/// A custom Lua script that performs a transaction's writes, atomically with the check of the fence.
///
/// The body is a function of `KEYS` and `ARGV`, both as given to [`RedisTransaction::script`](crate::RedisTransaction::script).
///
/// To refuse the data, it returns `redis.error_reply(text)` or a string before its first write. After a write, any result
/// but an error is success; an error stops the partition, because Redis does not roll back. Validate first, then write.
#[derive(Clone, Debug)]
pub struct RedisScript(pub(crate) Script);

impl RedisScript {
    /// Makes a script of a body, such as `redis.call('SET', KEYS[1], ARGV[1])`.
    #[must_use]
    pub fn new(body: &str) -> Self {
        Self(write_with(&format!("{BODY_BEFORE}{body}{BODY_AFTER}")))
    }
}
