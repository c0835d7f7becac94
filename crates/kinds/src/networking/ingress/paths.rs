//! Compiles the regular expressions of Ingresses and routes within a budget.

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress};
use regex::bytes::{Regex, RegexBuilder};

/// Maximum length of an expression, in bytes.
const TEXT_BYTES_MAX: usize = 4096;

/// Maximum size in bytes of a compiled expression, and of its cache on each thread. Compile time is
/// proportional to the size.
const COMPILED_BYTES_MAX: usize = 128 << 10;

/// Maximum number of regular expression paths per Ingress.
const EXPRESSIONS_MAX: usize = 256;

/// The reason why a text cannot be used as a regular expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpressionError(String);

impl std::fmt::Display for ExpressionError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Compiles an expression. As in PCRE and RE2, `\w` and similar classes are ASCII-only, which makes
/// them a hundred times smaller than the Unicode classes.
pub(crate) fn compile(text: &str) -> Result<Regex, ExpressionError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(ExpressionError(format!("longer than {TEXT_BYTES_MAX} bytes")));
    }
    let mut builder = RegexBuilder::new(text);
    builder.size_limit(COMPILED_BYTES_MAX).dfa_size_limit(COMPILED_BYTES_MAX);
    let built = match builder.unicode(false).build() {
        Err(regex::Error::Syntax(_)) => builder.unicode(true).build(),
        built => built,
    };
    built.map_err(|error| {
        let text = error.to_string();
        let last = text.lines().last().unwrap_or_default();
        ExpressionError(last.trim_start_matches("error: ").to_owned())
    })
}

/// Compiles the paths of one Ingress, in the order of its rules.
#[derive(Debug, Default)]
pub struct PathCompiler {
    count: usize,
}

impl PathCompiler {
    /// The expression of the next path. It matches from the start of the path and, as in
    /// ingress-nginx, ignores case.
    pub fn compile(&mut self, path: &HTTPIngressPath) -> Result<Regex, ExpressionError> {
        self.count += 1;
        if self.count > EXPRESSIONS_MAX {
            return Err(ExpressionError(format!(
                "an Ingress may have at most {EXPRESSIONS_MAX} regular expressions"
            )));
        }
        let text = path.path.as_deref().unwrap_or("/");
        let end = if path.path_type == "Exact" { "$" } else { "" };
        compile(&format!("(?i)^(?:{text}){end}"))
    }
}

/// The paths of an Ingress that are expressions and cannot be compiled, each with the reason.
pub(crate) fn invalid_paths(
    ingress: &Ingress,
    is_expression: impl Fn(&str) -> bool,
) -> Vec<(String, String)> {
    let (mut compiler, mut invalid) = (PathCompiler::default(), Vec::new());
    for (i, rule) in ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten()).enumerate() {
        for (j, path) in rule.http.iter().flat_map(|http| &http.paths).enumerate() {
            if is_expression(path.path.as_deref().unwrap_or_default())
                && let Err(why) = compiler.compile(path)
            {
                let why = format!("cannot be used as a regular expression ({why})");
                invalid.push((format!("spec.rules[{i}].http.paths[{j}].path"), why));
            }
        }
    }
    invalid
}
