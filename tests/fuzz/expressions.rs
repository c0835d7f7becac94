//! CEL: parsing, checking and evaluation.

use cel::{Bindings, Meter, RULE_COST_MAX, Rule, Scope, Type, Value};
use serde_json::json;

use crate::engine::{Caps, feed_text, texts};

const RULES: [&str; 30] = [
    "(1 + 2) * (3 - 4) / (2) % (5) == -(self.a) ? [2u > 1, 1.5 < self.x] : [!(true), false]",
    "('a' + \"b\" + r'\\n' + '\\u0041' + '''c''').size() + size(b'\\xff') + (0x1F)",
    "has(self.map.k) && (2 in self.list) && self.list[1] == self['a']",
    "{'a': [1], 'b': [2]}.all(k, v, type(k) == string && v[0] > (0))",
    "self.items.all(x, self.items.exists_one(y, (x.name) == (y.name)))",
    "self.list.map(i, self.list.map(j, j > 1, [i, j])).filter(l, size(l) > 0)",
    "self.map.transformList(k, v, k + v).size() + self.map.transformMap(k, v, v + v).size()",
    "cel.bind(x, (self.t) + (self.t), cel.bind(x, x + x, [x, x]))",
    "cel.bind(x, [self.list], cel.bind(x, [x, x], (x) == (x)))",
    "self.t.substring(1, 3) + self.t.charAt(1) + self.t.upperAscii().lowerAscii().trim()",
    "'a,b,c'.split(',', 2).join('-').replace('a', (self.t), 2)",
    "self.t.indexOf('l', 1) + self.t.lastIndexOf('é', 3)",
    "self.t.matches('^(h.)+[a-z]{1,3}$') && 'a1b22'.findAll('[0-9]+', 2) == [self.t.find('l')]",
    "'%s is %d, %.2f, %x %e %b %o'.format([self.list, 7, 1.5, 255, 2.5, 3, 8])",
    "self.list.sum() + self.list.min() + self.list.max() + self.list.indexOf(1)",
    "self.list.sort().distinct().isSorted() && sets.contains(self.list, [1, 2])",
    "self.list.slice(1, 2).reverse() + lists.range(3) + [[1], [2]].flatten()",
    "math.greatest(1, 5, 3) + math.least([4, 2])",
    "self.?a.orValue(0) + optional.of(1).optMap(v, v + 1).value()",
    "self.map[?'z'].or(optional.none()).hasValue() || [?self.?t] == []",
    "string(int('42') + int(1.9)) + string(uint(7)) + string(double('1e3')) + string(bytes('é'))",
    "quantity('1500m').add(quantity('1Gi')).sub(2).isGreaterThan(quantity('1e3'))",
    "quantity('1Ki').asInteger() + quantity('2').compareTo(quantity('3'))",
    "ip('::1').family() == 6 && ip.isCanonical('10.0.0.1') && ip('127.0.0.1').isLoopback()",
    "cidr('10.1.2.3/8').masked().containsCIDR(cidr('10.1.0.0/16')) && isCIDR('fd00::/8')",
    "url('https://u@a.example:80/p%20?q=1&q=2#f').getQuery()['q'][0] + url('/p').getEscapedPath()",
    "string(duration('1h30m1.5s') + duration('-80ms')) + string(duration('1s').getHours())",
    "(timestamp('2026-01-02T23:04:05.5+01:00') - duration('24h')).getDayOfWeek('Europe/Berlin')",
    "timestamp(1700000000).getHours('-02:30') + (timestamp(0) - timestamp(9)).getSeconds()",
    "Object{spec: Object.spec{replicas: self.a + 1, ?paused: self.?paused}}",
];

#[test]
fn cel_expressions() {
    let object = json!({
        "a": 1, "big": i64::MAX, "x": 2.5, "t": "héllo", "no": null, "list": [3, 1, 2],
        "map": { "k": "v", "l": "w" }, "items": [{ "name": "a" }, { "name": "b" }],
    });
    let mut scope = Scope::default();
    scope.declare("self", Type::Any);
    scope.declare("Object", Type::Meta);
    feed_text("cel", Caps::EXPANDER, &texts(&RULES), |input| {
        let Ok(rule) = Rule::compile(&String::from_utf8_lossy(input), &scope) else { return false };
        let mut bindings = Bindings::default();
        bindings.put("self", Ok(Value::json(&object)));
        let mut budget = RULE_COST_MAX;
        Meter::pay(&mut budget, |meter| rule.run(&bindings, meter)?.to_json(meter)).is_ok()
    });
}
