//! Lists the items of one crate. The crate `public-api` writes their signatures. This module leaves out what no program
//! can rely on, and adds what a signature doesn't show.

use std::path::Path;

use public_api::PublicItem;
use serde_json::Value;

use crate::support::{Listing, Result, each, text};

/// Traits that the compiler implements, but that no stable program can name.
const UNSTABLE_TRAITS: [&str; 4] = ["Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"];

/// The documented items of one crate.
pub(crate) struct Crate {
    /// An item comes up once for each path that leads to it.
    pub(crate) items: Vec<PublicItem>,
    pub(crate) docs: Docs,
}

impl Crate {
    /// Reads the JSON of rustdoc.
    pub(crate) fn read(file: &Path) -> Result<Self> {
        let api = public_api::Builder::from_rustdoc_json(file).omit_blanket_impls(true).build()?;
        let docs = Docs(serde_json::from_str(&std::fs::read_to_string(file)?)?);
        Ok(Self { items: api.into_items().collect(), docs })
    }

    /// The lines for these items of the crate.
    pub(crate) fn lines(&self, items: &[&PublicItem]) -> Listing {
        let docs = &self.docs;
        let mut listing = Listing::new();
        for public in items {
            let item = docs.item(public.id().0);
            let parent = public.parent_id().map_or(&Value::Null, |id| docs.item(id.0));
            if !needs_line(item, parent) {
                continue;
            }
            let is_impl = item["inner"]["impl"].is_object();
            let mut line = without_modules(&public.to_string(), !is_impl);
            // A struct whose fields are all private may give them names.
            if let Some((name, fields)) = line.strip_suffix(')').and_then(|it| it.split_once('('))
                && item["inner"]["struct"].is_object()
                && fields.split(", ").all(|field| field == "_")
            {
                line = name.to_owned();
            }
            listing.extend(docs.target(item).map(|target| format!("{line} is {target}")));
            listing.extend(docs.closed_set(item).map(|names| format!("{line} {{ {names} }}")));
            listing.insert(line);
        }
        listing
    }
}

/// Whether programs can rely on this item, and no other line says the same.
fn needs_line(item: &Value, parent: &Value) -> bool {
    if let Some(block) = item["inner"].get("impl") {
        let name = text(&block["trait"]["path"]).rsplit("::").next().unwrap_or_default();
        return block["is_negative"] == false && !UNSTABLE_TRAITS.contains(&name);
    }
    // The trait determines the signatures of its methods.
    !(item["inner"]["function"].is_object() && parent["inner"]["impl"]["trait"].is_object())
}

/// Shortens `a::b::c::Type` to `a::Type`, because rustdoc names the module that defines a type, which may be private.
/// If the line `declares` a type, that path stays whole: it is the one that programs import.
fn without_modules(line: &str, mut declares: bool) -> String {
    let is_boundary = |c: char| !(c.is_alphanumeric() || c == '_' || c == ':');
    let mut shorten = |word: &str| {
        let mut segments: Vec<_> = word.split("::").collect();
        if segments.len() > 1 {
            let is_declared = std::mem::take(&mut declares);
            let name = segments.iter().position(|it| it.starts_with(char::is_uppercase));
            match name {
                Some(name) if is_declared && name + 1 == segments.len() => {}
                Some(name) if name > 1 => drop(segments.drain(1..name)),
                Some(_) | None => {}
            }
        }
        segments.join("::")
    };
    line.split_inclusive(is_boundary).map(&mut shorten).collect()
}

/// The JSON of rustdoc for one crate.
pub(crate) struct Docs(Value);

impl Docs {
    pub(crate) fn item(&self, id: impl ToString) -> &Value {
        &self.0["index"][id.to_string()]
    }

    /// The path at which an item of any crate is defined. Empty for a member of a type.
    pub(crate) fn path(&self, id: impl ToString) -> String {
        Vec::from_iter(each(&self.0["paths"][id.to_string()]["path"]).map(text)).join("::")
    }

    /// The item of another crate that this one re-exports. The listing of that crate has its signature.
    fn target(&self, item: &Value) -> Option<String> {
        let export = item["inner"].get("use")?;
        Some(without_modules(&self.path(&export["id"]), false))
    }

    /// The members of an item, if a new one would break programs: those that match all variants of an enum, write all
    /// fields of a struct, or implement a trait.
    fn closed_set(&self, item: &Value) -> Option<String> {
        if each(&item["attrs"]).any(|attribute| attribute == "non_exhaustive") {
            return None;
        }
        let (kind, inner) = item["inner"].as_object()?.iter().next()?;
        let fields = inner["kind"].get("plain").or(inner["kind"].get("struct"));
        let members = match (kind.as_str(), fields) {
            ("enum", _) => &inner["variants"],
            ("trait", _) => &inner["items"],
            (_, Some(fields)) if fields["has_stripped_fields"] == false => &fields["fields"],
            ("struct" | "variant", None) if inner["kind"].is_string() => &Value::Null,
            _ => return None,
        };
        let members = each(members).map(|id| self.item(id)).filter(|member| !has_default(member));
        let mut names: Vec<_> = members.map(|member| text(&member["name"])).collect();
        names.sort_unstable();
        Some(names.join(", "))
    }
}

/// Whether this is a member of a trait that an implementation may leave out.
fn has_default(member: &Value) -> bool {
    let inner = &member["inner"];
    inner["function"]["has_body"] == true || inner["assoc_const"]["value"].is_string()
}
