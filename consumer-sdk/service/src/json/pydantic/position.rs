//! Follows the tokens of a JSON text, and finds what a type expects there.

use std::collections::BTreeMap;
use std::fmt;

/// One alternative of a type at some position, such as a member of a union.
#[derive(Debug)]
pub struct Choice {
    /// The name of the type in pydantic's core schema, such as `decimal`. A time is `civil` or `absolute`.
    pub kind: String,
    /// Whether a validator of the user's sees the value first.
    pub is_preprocessed: bool,
    /// The choices for each member of an object. `None` stands for all other names.
    pub members: BTreeMap<Option<String>, Vec<usize>>,
    /// The same for the items of an array.
    pub items: BTreeMap<Option<usize>, Vec<usize>>,
}

impl Choice {
    pub(super) fn is_time(&self) -> bool {
        matches!(self.kind.as_str(), "absolute" | "civil")
    }
}

#[derive(Clone, Copy)]
enum Step<'a> {
    /// The name as it is written, once it has been read.
    Member(Option<&'a [u8]>),
    Item(usize),
}

pub(super) struct Position<'a> {
    choices: &'a [Choice],
    path: Vec<Step<'a>>,
    /// The choices at the root and after each leading step of `path`. Most values need none, so it is extended on demand.
    resolved: Vec<Vec<&'a Choice>>,
}

impl<'a> Position<'a> {
    pub(super) fn new(choices: &'a [Choice], roots: &[usize]) -> Self {
        let roots = roots.iter().map(|at| &choices[*at]).collect();
        Self { choices, path: Vec::new(), resolved: vec![roots] }
    }

    pub(super) const fn depth(&self) -> usize {
        self.path.len()
    }

    /// Passes `token`, and returns whether it begins a value.
    pub(super) fn advance(&mut self, token: &'a [u8]) -> bool {
        match (token[0], self.path.last_mut()) {
            (b'{', _) => self.path.push(Step::Member(None)),
            (b'[', _) => self.path.push(Step::Item(0)),
            (b'}' | b']', _) => drop(self.path.pop()),
            (b',', Some(Step::Member(name))) => *name = None,
            (b',', Some(Step::Item(index))) => *index += 1,
            (b':', _) => {}
            (_, Some(Step::Member(name @ None))) => *name = Some(token),
            _ => return true,
        }

        self.resolved.truncate(self.path.len().max(1));
        matches!(token, b"{" | b"[")
    }

    /// The choices for the current value. There are none if the type ignores it.
    pub(super) fn field(&mut self) -> &[&'a Choice] {
        for (depth, step) in self.path.iter().enumerate().skip(self.resolved.len() - 1) {
            let parents = self.resolved[depth].iter();
            let mut found = match *step {
                Step::Member(name) => children(parents.map(|each| &each.members), &text(name)),
                Step::Item(index) => children(parents.map(|each| &each.items), &Some(index)),
            };

            found.sort_unstable();
            found.dedup();
            self.resolved.push(found.into_iter().map(|at| &self.choices[at]).collect());
        }
        &self.resolved[self.path.len()]
    }
}

/// The beginning of a message, such as `items: 3: price: `.
impl fmt::Display for Position<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.iter().try_for_each(|step| match *step {
            Step::Member(name) => write!(f, "{}: ", text(name).unwrap_or_default()),
            Step::Item(index) => write!(f, "{index}: "),
        })
    }
}

fn children<'a, K: Ord + 'a>(
    parents: impl Iterator<Item = &'a BTreeMap<Option<K>, Vec<usize>>>,
    key: &Option<K>,
) -> Vec<usize> {
    parents.filter_map(|all| all.get(key).or_else(|| all.get(&None))).flatten().copied().collect()
}

fn text(name: Option<&[u8]>) -> Option<String> {
    serde_json::from_slice(name?).ok()
}
