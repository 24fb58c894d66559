//! Finds the paths by which the modules of a crate refer to each other.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Item, ItemMod, ItemUse, UseTree, Visibility};

/// A path from the crate root.
pub(super) type ModulePath = Vec<String>;

/// The references of a crate's production code.
#[derive(Default)]
pub(super) struct Imports {
    pub(super) modules: BTreeSet<ModulePath>,
    /// Pairs of a module and a path that it names.
    references: Vec<(ModulePath, ModulePath)>,
    /// What each name brought in by `use` stands for.
    aliases: BTreeMap<ModulePath, ModulePath>,
    current: ModulePath,
    source: PathBuf,
}

impl Imports {
    /// Reads the crate whose `lib.rs` or `main.rs` is `root`.
    pub(super) fn of_crate(root: &Path) -> Self {
        let mut imports = Self { source: root.parent().unwrap().to_owned(), ..Self::default() };
        imports.read(root);
        imports
    }

    /// Pairs of a module and the definition that it refers to, with re-exports followed.
    pub(super) fn resolved(&self) -> impl Iterator<Item = (&ModulePath, ModulePath)> {
        self.references.iter().map(|(from, to)| (from, self.resolve(to.clone())))
    }

    /// Pairs of a module and the name of another's item that it takes from the crate root.
    pub(super) fn through_root(&self) -> impl Iterator<Item = (&ModulePath, &String)> {
        self.references.iter().filter_map(|(from, to)| {
            let name = to.get(..1).filter(|name| !self.modules.contains(*name))?;
            let is_sibling = self.modules.contains(self.aliases.get(name)?.get(..1)?);
            is_sibling.then_some((from, &name[0]))
        })
    }

    fn resolve(&self, mut path: ModulePath) -> ModulePath {
        let mut followed = BTreeSet::new();

        while let Some(end) = (1..=path.len()).find(|end| !self.modules.contains(&path[..*end]))
            && let Some(target) = self.aliases.get(&path[..end])
            && followed.insert(target)
        {
            path = [target, &path[end..]].concat();
        }
        path
    }

    fn read(&mut self, file: &Path) {
        let text = std::fs::read_to_string(file).unwrap();
        self.visit_file(&syn::parse_file(&text).unwrap());
    }

    /// A name of another crate becomes an item of the current module, which is no dependency on a sibling.
    fn absolute(&self, written: &[String]) -> ModulePath {
        let mut path = self.current.clone();
        for segment in written {
            match segment.as_str() {
                "crate" => path.clear(),
                "super" => drop(path.pop()),
                "self" => {}
                _ => path.push(segment.clone()),
            }
        }
        path
    }

    fn refer(&mut self, written: &[String]) {
        if written.len() > 1 {
            self.references.push((self.current.clone(), self.absolute(written)));
        }
    }

    fn import(&mut self, mut written: Vec<String>, tree: &UseTree) {
        let (last, rename) = match tree {
            UseTree::Path(path) => {
                written.push(path.ident.to_string());
                return self.import(written, &path.tree);
            }
            UseTree::Group(group) => {
                return group.items.iter().for_each(|item| self.import(written.clone(), item));
            }
            UseTree::Name(name) => (name.ident.to_string(), None),
            UseTree::Rename(name) => (name.ident.to_string(), Some(name.rename.to_string())),
            UseTree::Glob(_) => ("*".to_owned(), None),
        };
        written.push(last);
        self.refer(&written);

        let target = self.absolute(&written);
        if let Some(name) = rename.or_else(|| target.last().cloned()).filter(|name| name != "*") {
            self.aliases.insert(self.absolute(&[name]), target);
        }
    }

    /// Macro arguments have no syntax tree, so paths are taken from the tokens.
    fn scan(&mut self, tokens: TokenStream) {
        let (mut written, mut colons) = (Vec::new(), 0);
        for token in tokens {
            if matches!(&token, TokenTree::Punct(mark) if mark.as_char() == ':') {
                colons += 1;
                continue;
            }
            if std::mem::take(&mut colons) != 2 {
                self.refer(&std::mem::take(&mut written));
            }

            match token {
                TokenTree::Ident(name) => written.push(name.to_string()),
                TokenTree::Group(group) => self.scan(group.stream()),
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
        }
        self.refer(&written);
    }
}

impl Visit<'_> for Imports {
    fn visit_item(&mut self, item: &Item) {
        if let Item::Mod(ItemMod { attrs, .. }) | Item::Use(ItemUse { attrs, .. }) = item
            && attrs.iter().any(is_test_only)
        {
            return;
        }
        visit::visit_item(self, item);
    }

    fn visit_item_mod(&mut self, module: &ItemMod) {
        self.current.push(module.ident.to_string());
        self.modules.insert(self.current.clone());

        if module.content.is_some() {
            visit::visit_item_mod(self, module);
        } else {
            self.read(&self.source.join(self.current.join("/")).with_extension("rs"));
        }

        self.current.pop();
    }

    fn visit_item_use(&mut self, item: &ItemUse) {
        self.import(Vec::new(), &item.tree);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let written: Vec<_> = path.segments.iter().map(|part| part.ident.to_string()).collect();
        self.refer(&written);
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.scan(call.tokens.clone());
    }

    fn visit_visibility(&mut self, _: &Visibility) {}
}

fn is_test_only(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg")
        && attribute.parse_args::<syn::Ident>().is_ok_and(|name| name == "test")
}
