//! The format of requests and responses, as in `WireReader.java` and `WireWriter.java`.
//!
//! Integers are big-endian. Bytes, UTF-8 text and lists follow their 32-bit size, which is -1 for null. Both sides have
//! the same version, so a malformed request is a bug.

pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn int(&mut self, value: i32) {
        self.0.extend(value.to_be_bytes());
    }

    pub(crate) fn long(&mut self, value: i64) {
        self.0.extend(value.to_be_bytes());
    }

    pub(crate) fn count(&mut self, value: usize) {
        self.int(value.try_into().unwrap_or(i32::MAX));
    }

    pub(crate) fn flag(&mut self, value: bool) {
        self.0.push(value.into());
    }

    pub(crate) fn bytes(&mut self, value: Option<&[u8]>) {
        let Some(bytes) = value else { return self.int(-1) };
        self.count(bytes.len());
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn text(&mut self, value: &str) {
        self.optional_text(Some(value));
    }

    pub(crate) fn optional_text(&mut self, value: Option<&str>) {
        self.bytes(value.map(str::as_bytes));
    }

    pub(crate) fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
        mut write: impl FnMut(&mut Self, T),
    ) {
        let items = items.into_iter();
        self.count(items.len());
        items.for_each(|item| write(self, item));
    }
}

pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn int(&mut self) -> i32 {
        i32::from_be_bytes(self.array())
    }

    pub(crate) fn long(&mut self) -> i64 {
        i64::from_be_bytes(self.array())
    }

    /// `None` for a negative number.
    pub(crate) fn optional<T: TryFrom<i32>>(&mut self) -> Option<T> {
        self.int().try_into().ok()
    }

    pub(crate) fn flag(&mut self) -> bool {
        self.array() != [0]
    }

    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let size = self.optional()?;
        Some(self.take(size))
    }

    pub(crate) fn text(&mut self) -> String {
        self.optional_text().unwrap_or_default()
    }

    pub(crate) fn optional_text(&mut self) -> Option<String> {
        Some(String::from_utf8_lossy(self.bytes()?).into_owned())
    }

    pub(crate) fn pair(&mut self) -> (String, String) {
        (self.text(), self.text())
    }

    pub(crate) fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.int()).map(|_| read(self)).collect()
    }

    fn take(&mut self, size: usize) -> &'a [u8] {
        self.0.split_off(..size).expect("a request is complete")
    }

    fn array<const N: usize>(&mut self) -> [u8; N] {
        self.take(N).try_into().expect("the slice has N bytes")
    }
}
