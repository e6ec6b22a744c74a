//! The parameter `filter`, which selects the items of a list by their JSON.

mod syntax;

use serde::Serialize;
use serde_json::Value;

use self::syntax::{Comparison, Expression, Test};
use crate::problem::{Result, invalid};
use crate::request::Target;

/// What a list has. A selector that its items cannot have is refused, because it would silently select nothing.
#[derive(Clone, Copy, Debug)]
pub enum Item {
    Node,
    Service,
    Check,
    /// An instance and its node in one object.
    ServiceNode,
    /// An object with an instance, its node and their checks.
    ServiceHealth,
    Member,
}

/// These are maps, whose keys are not known in advance.
const MAPS: &str = "Meta NodeMeta ServiceMeta TaggedAddresses ServiceTaggedAddresses";

impl Item {
    /// The fields that Consul has, even if they are always empty here. Any name may follow one that ends with a dot.
    fn fields(self) -> &'static str {
        match self {
            Item::Node => "ID Node Address Datacenter TaggedAddresses. Meta. Locality. Partition PeerName",
            Item::Service => {
                "ID Service Kind Tags Address Port SocketPath TaggedAddresses. Meta. Weights. EnableTagOverride Datacenter \
                 Locality. Proxy. Connect. Namespace Partition PeerName"
            }
            Item::Check => {
                "Node CheckID Name Status Notes Output ServiceID ServiceName ServiceTags Type Interval Timeout Definition. \
                 Namespace Partition PeerName"
            }
            Item::ServiceNode => {
                "ID Node Address Datacenter TaggedAddresses. NodeMeta. ServiceKind ServiceID ServiceName ServiceTags \
                 ServiceAddress ServiceTaggedAddresses. ServiceWeights. ServiceMeta. ServicePort ServiceSocketPath \
                 ServiceEnableTagOverride ServiceLocality. ServiceProxy. ServiceConnect. Namespace Partition PeerName"
            }
            Item::ServiceHealth => "Node. Service. Checks.",
            Item::Member => "Name Addr Port Status Tags.",
        }
    }

    /// Returns whether the selector leads into a map.
    fn examine(self, selector: &[String]) -> std::result::Result<bool, String> {
        let (first, rest) = selector.split_first().ok_or("a selector is empty")?;
        let is_known =
            |field: &str| field.strip_suffix('.') == Some(first) || (field == first && rest.is_empty());
        match (self, first.as_str()) {
            _ if !self.fields().split(' ').any(is_known) => Err(format!(
                "Selector {:?} is not valid; use {}",
                selector.join("."),
                self.fields().replace('.', "")
            )),
            _ if rest.is_empty() => Ok(false),
            (Item::ServiceHealth, "Node") => Item::Node.examine(rest),
            (Item::ServiceHealth, "Service") => Item::Service.examine(rest),
            (Item::ServiceHealth, _) => Item::Check.examine(rest),
            _ => Ok(first == "Tags" || MAPS.split(' ').any(|map| map == first)),
        }
    }
}

/// The default selects everything.
#[derive(Default)]
pub struct Filter(Option<Expression>);

impl Filter {
    pub fn of(target: &Target, item: Item) -> Result<Filter> {
        Filter::parse(target.text("filter").unwrap_or_default(), item)
    }

    pub fn parse(text: &str, item: Item) -> Result<Filter> {
        let parsed =
            (!text.trim().is_empty()).then(|| syntax::parse(text, &|selector| item.examine(selector)));
        let refused = |why| invalid(format_args!("Failed to create boolean expression evaluator: {why}"));
        Ok(Filter(parsed.transpose().map_err(refused)?))
    }

    pub fn selects_all(&self) -> bool {
        self.0.is_none()
    }

    pub fn selects(&self, item: &impl Serialize) -> bool {
        self.0.as_ref().is_none_or(|it| it.holds(&serde_json::to_value(item).expect("all keys are texts")))
    }
}

impl Expression {
    fn holds(&self, item: &Value) -> bool {
        match self {
            Expression::Any(alternatives) => alternatives.iter().any(|it| it.holds(item)),
            Expression::All(conditions) => conditions.iter().all(|it| it.holds(item)),
            Expression::Not(inner) => !inner.holds(item),
            Expression::Compare(comparison) => comparison.holds(item, &comparison.selector),
        }
    }
}

impl Comparison {
    fn holds(&self, value: &Value, selector: &[String]) -> bool {
        match (value, selector) {
            // `Checks.Status == passing` asks whether any check passes.
            (Value::Array(items), [_, ..]) => items.iter().any(|item| self.holds(item, selector)),
            (Value::Array(items), []) if matches!(self.test, Test::Equals(_) | Test::Matches(_)) => {
                items.iter().any(|item| self.holds(item, selector))
            }
            (_, [name, rest @ ..]) => self.holds(&value[name], rest),
            (_, []) => self.passes(value) != self.is_negated,
        }
    }

    fn passes(&self, value: &Value) -> bool {
        match (&self.test, value) {
            (Test::IsEmpty, Value::String(text)) => text.is_empty(),
            (Test::IsEmpty, Value::Array(items)) => items.is_empty(),
            (Test::IsEmpty, Value::Object(fields)) => fields.is_empty(),
            (Test::IsEmpty, _) => value.is_null(),
            (_, Value::Null) if self.is_of_map => false,
            (Test::Equals(wanted), Value::Null) => matches!(wanted.as_str(), "" | "0" | "false"),
            (Test::Equals(wanted), Value::String(text)) => text == wanted,
            (Test::Equals(wanted), Value::Bool(truth)) => wanted.to_lowercase().parse() == Ok(*truth),
            (Test::Equals(wanted), Value::Number(number)) => wanted.parse().ok() == number.as_f64(),
            (Test::Contains(wanted), Value::String(text)) => text.contains(wanted),
            (Test::Contains(wanted), Value::Array(items)) => items.iter().any(|item| item == wanted),
            (Test::Contains(wanted), Value::Object(fields)) => fields.contains_key(wanted),
            (Test::Matches(pattern), _) => pattern.is_match(value.as_str().unwrap_or_default()),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn selects(text: &str) -> Result<bool> {
        let item = json!({
            "Node": { "Node": "a", "Meta": { "env": "prod", "k-8": "" } },
            "Service": { "Service": "web", "Port": 80, "Tags": ["v1", "notes"], "EnableTagOverride": false },
            "Checks": [{ "Status": "passing" }, { "Status": "warning" }],
        });
        Ok(Filter::parse(text, Item::ServiceHealth)?.selects(&item))
    }

    #[test]
    fn each_operator_and_its_opposite() {
        for (holds, fails) in [
            ("Service.Port == 80", "Service.Port != 80"),
            ("Node.Meta.env==`prod`", r#"Node.Meta["env"] == "qa""#),
            (r#""/Node/Meta/k-8" == """#, r#"Node.Meta.absent == """#),
            ("Node.Meta.absent != x", "Service.Kind != ``"),
            ("notes in Service.Tags", "notes not in Service.Tags"),
            ("Node.Meta contains env", "Service.Service not contains e"),
            ("Service.Meta is empty", "Service.Tags is empty"),
            ("Service.Service matches `^w.b$`", "Service.Service not matches e"),
            ("Checks.Status == warning", "Checks.Status == critical"),
            ("Service.EnableTagOverride == false", "Service.Connect.Native == true"),
            (
                "Node.Node == a or Node.Node == b and Node.Node == c",
                "(Node.Node == a or Node.Node == b) and Node.Node == c",
            ),
            ("not Node.Node == b and not (v2 in Service.Tags)", "not not Node.Node == b"),
        ] {
            assert_eq!([holds, fails].map(selects), [Ok(true), Ok(false)], "{holds}");
        }
    }

    #[test]
    fn mistakes_and_excess_are_refused() {
        for (text, why) in [
            ("ServiceName == web", "is not valid"),
            ("Service.Prot == 80", "is not valid"),
            ("Node.Node == a-b", "expected `and`"),
            ("Node.Node = a", "expected `==`"),
            ("Node.Node matches `(a{999}){999}`", "size limit"),
            (&"(".repeat(99), "nested"),
            (&"Node.Node == a or ".repeat(300), "comparisons"),
            (&"a".repeat(20_000), "longer"),
        ] {
            assert!(selects(text).unwrap_err().text.contains(why), "{text:.40}");
        }
    }

    #[test]
    fn fuzz_filter() {
        bramah_fuzz::fuzz!("filter", |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let found = bramah_fuzz::within_bytes((1 << 20) + 256 * bytes.len(), || selects(&text));
            if let (Ok(found), Ok(opposite)) = (found, selects(&format!("not ({text})"))) {
                assert_ne!(found, opposite);
            }
        });
    }
}
