// Package hostname classifies DNS names.
package hostname

import "strings"

// IsPublic reports whether the lowercase name can exist in the public DNS.
func IsPublic(name string) bool {
	dot := strings.LastIndexByte(name, '.')
	switch name[dot+1:] {
	case "internal", "local", "localhost", "lan", "home", "corp", "intranet", "private", "test", "invalid", "example", "localdomain", "onion", "arpa":
		return false
	}
	return dot >= 0
}

// IsLabel reports whether text has 1 to 63 lowercase letters, digits and inner dashes.
func IsLabel(text string) bool {
	return text != "" && len(text) <= 63 && text[0] != '-' && text[len(text)-1] != '-' &&
		strings.Trim(text, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}
