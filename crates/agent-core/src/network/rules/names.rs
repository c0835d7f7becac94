//! Names of chains.

use sha2::{Digest, Sha256};
use smol_str::{SmolStr, format_smolstr};

/// RFC 4648 base 32.
const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// Characters of the hash in a chain name. With the 9 of `KUBE-SVC-`, the name stays below the 28
/// characters that iptables allows.
const HASH_LETTERS: usize = 16;

/// `prefix` and 16 letters of a hash of the chain's subject: the same names as in kube-proxy.
pub(super) fn hashed(prefix: &str, parts: &[&str]) -> SmolStr {
    let mut hash = Sha256::new();
    parts.iter().for_each(|part| hash.update(part));
    format_smolstr!("{prefix}{}", base32(&hash.finalize()))
}

/// The first letters in base 32: five bits each, the highest bits first.
fn base32(bytes: &[u8]) -> String {
    let bit = |i: usize| bytes[i / 8] >> (7 - i % 8) & 1;
    let letter = |n: usize| (n * 5..n * 5 + 5).fold(0, |value, i| value << 1 | bit(i));
    (0..HASH_LETTERS).map(|n| char::from(ALPHABET[usize::from(letter(n))])).collect()
}

/// `shop/web:http` in a form that is safe between the quotes of a rule. The names of objects are
/// already validated, but the rule does not rely on that: every other character becomes `_`.
pub(super) fn in_comment(name: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._:/".contains(c);
    name.chars().map(|c| if plain(c) { c } else { '_' }).take(COMMENT_CHARS_MAX).collect()
}

/// Longest name in a comment: iptables allows 255 characters, and the comment has two more words.
const COMMENT_CHARS_MAX: usize = 230;

#[cfg(test)]
mod tests {
    use super::*;

    /// Chain names that every kubeadm cluster has.
    #[test]
    fn chain_names_match_kube_proxy() {
        let chain = |name, protocol| hashed("KUBE-SVC-", &[name, protocol]);
        assert_eq!(chain("default/kubernetes:https", "tcp"), "KUBE-SVC-NPX46M4PTMTKRN6Y");
        assert_eq!(chain("kube-system/kube-dns:dns", "udp"), "KUBE-SVC-TCOU7JCQXEZGVUNU");
        assert_eq!(chain("kube-system/kube-dns:dns-tcp", "tcp"), "KUBE-SVC-ERIFXISQEP7F7OF4");
    }

    #[test]
    fn rule_comments_are_sanitized_and_truncated() {
        assert_eq!(in_comment("shop/web:http"), "shop/web:http");
        assert_eq!(in_comment("a\"\n-A INPUT -j ACCEPT\\"), "a__-A_INPUT_-j_ACCEPT_");
        assert_eq!(in_comment(&"x".repeat(999)).len(), COMMENT_CHARS_MAX);
    }
}
