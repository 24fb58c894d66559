//! Prepares a record for pydantic, in one pass.
//!
//! pydantic parses every literal with a fraction or an exponent as a double, and guesses the unit of a time. Where that
//! would change a value, the literal is rewritten in a notation that pydantic reads exactly, or the record is rejected.

mod position;
mod rules;

pub use self::position::Choice;
use self::position::Position;
use super::connect::{Envelope, Payload, Times};
use super::number::shown;
use super::tokens::tokens;
use super::without_prefix;

/// pydantic rejects a deeper text.
const DEPTH_MAX: usize = 256;

/// What a type of Python expects at each position of a JSON text.
#[derive(Debug)]
pub struct Shape {
    /// They refer to each other by their indexes.
    pub choices: Vec<Choice>,
    /// The choices for the whole text.
    pub roots: Vec<usize>,
}

impl Shape {
    /// Returns the JSON of `record`, or with `unwraps` the payload of its envelope, so that pydantic changes no value.
    ///
    /// # Errors
    ///
    /// The reason for rejecting the record. Invalid JSON stays invalid, and is left to pydantic.
    pub fn prepare(&self, record: &[u8], unwraps: bool) -> Result<Vec<u8>, String> {
        let json = without_prefix(record)?;
        let needs_schema = unwraps || self.choices.iter().any(Choice::is_time);
        let Some(envelope) = needs_schema.then(|| Envelope::parse(json)).flatten() else {
            return self.rewrite(json, &Times::new());
        };
        if !unwraps {
            return self.rewrite(json, &envelope.times()?);
        }

        let Payload { json, times } = envelope.payload()?;
        self.rewrite(json.as_bytes(), &times)
    }

    fn rewrite(&self, json: &[u8], times: &Times) -> Result<Vec<u8>, String> {
        let mut position = Position::new(&self.choices, &self.roots);
        let mut result = Vec::with_capacity(json.len());
        let mut copied = 0;

        for range in tokens(json) {
            let token = &json[range.clone()];
            if !position.advance(token) {
                continue;
            }
            if position.depth() > DEPTH_MAX {
                break;
            }

            let time = times.get(&range.start);
            let Some(literal) = time.map(|time| &*time.literal).or_else(|| rules::doubtful(token))
            else {
                continue;
            };
            let replacement = rules::replacement(literal, token[0] == b'"', time, position.field())
                .map_err(|problem| format!("{position}{} {problem}", shown(literal)))?;

            if let Some(text) = replacement {
                result.extend_from_slice(&json[copied..range.start]);
                result.extend_from_slice(text.as_bytes());
                copied = range.end;
            }
        }

        result.extend_from_slice(&json[copied..]);
        Ok(result)
    }
}
