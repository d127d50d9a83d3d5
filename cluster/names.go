package cluster

import "strings"

// IsName reports whether text is 1 to [MaxNameLength] ASCII letters, digits and characters of besides.
//
// It is no regular expression, as all these are: one that counts to 128 takes 100 KB in every process, from its start.
func IsName(text, besides string) bool {
	return text != "" && len(text) <= MaxNameLength && isAlphanumeric(text, besides)
}

// isAlphanumeric reports whether text is made of ASCII letters, digits and characters of besides.
func isAlphanumeric(text, besides string) bool {
	for i := range len(text) {
		c := text[i]
		if !(c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.IndexByte(besides, c) >= 0) {
			return false
		}
	}
	return true
}

// isLabel reports whether text can be one part of a name in the DNS (RFC 1123).
func isLabel(text string) bool {
	return text != "" && len(text) <= 63 && text[0] != '-' && text[len(text)-1] != '-' && isAlphanumeric(text, "-")
}

// isHostname reports whether text is a name in the DNS, with or without the last dot.
func isHostname(text string) bool {
	if len(text) > 253 {
		return false
	}
	for label := range strings.SplitSeq(strings.TrimSuffix(text, "."), ".") {
		if !isLabel(label) {
			return false
		}
	}
	return true
}
