package cluster

import "strings"

// IsName reports whether text consists of 1 to [MaxNameLength] ASCII letters, digits and characters
// from besides.
//
// The checks in this file avoid regular expressions: one that counts to 128 takes 100 KB in every
// process, from startup.
func IsName(text, besides string) bool {
	return text != "" && len(text) <= MaxNameLength && isAlphanumeric(text, besides)
}

// isAlphanumeric reports whether text consists of ASCII letters, digits and characters from
// besides.
func isAlphanumeric(text, besides string) bool {
	for i := range len(text) {
		c := text[i]
		if !(c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.IndexByte(besides, c) >= 0) {
			return false
		}
	}
	return true
}

// isLabel reports whether text is a valid DNS label (RFC 1123).
func isLabel(text string) bool {
	return text != "" && len(text) <= 63 && text[0] != '-' && text[len(text)-1] != '-' && isAlphanumeric(text, "-")
}

// isHostname reports whether text is a valid DNS name, with or without a trailing dot.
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
