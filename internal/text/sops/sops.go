// Package sops recognizes files and values that are still encrypted with SOPS, so that their ciphertext
// is not deployed as a password. It decrypts nothing, and is pure.
package sops

import (
	"bytes"
	"strings"

	"github.com/cluster/cluster/internal/text/lazy"
)

// Remedy says what to do about an encrypted file or value.
const Remedy = "decrypt it with `sops decrypt` before deploying, or store the values in a variable"

const (
	marker = "ENC[AES256_GCM,data:"
	value  = `ENC\[AES256_GCM,data:[\w+/=]*,iv:[\w+/=]+,tag:[\w+/=]+,type:[a-z]+\]`
)

var (
	anyValue = lazy.Regexp(value)
	// metadata matches the message authentication code in the dotenv, YAML and INI formats.
	metadata = lazy.Regexp(`(?m)^(sops_mac=|sops:[ \t\r]*\n(?:[ \t].*\n|\r?\n)*?[ \t]+mac:[ \t]+|\[sops\][ \t\r]*\n(?:[^\[\n].*\n|\n)*?mac[ \t]*=[ \t]*)["']?` + value)
	// jsonMetadata does so in JSON. A binary file starts with its only value.
	jsonMetadata = lazy.Regexp(`(?s)^\s*\{(\s*"data":\s*"ENC\[AES256_GCM,data:[\w+/=]|.*"sops":\s*\{.*"mac":\s*"` + value + `)`)
)

// IsFile reports whether SOPS has encrypted the file. A text that only quotes ciphertext, or has an
// indented SOPS file in it, does not count.
func IsFile(content []byte) bool {
	content = bytes.TrimPrefix(content, []byte("\ufeff"))
	return bytes.Contains(content, []byte(marker)) && (metadata().Match(content) || jsonMetadata().Match(content))
}

// IsValue reports whether the text is one encrypted value.
func IsValue(text string) bool {
	return strings.HasPrefix(text, marker) && anyValue().FindString(text) == strings.TrimSpace(text)
}

// InValue reports whether a single-line value has an encrypted one in it, as a URL does after interpolation.
func InValue(text string) bool {
	return strings.Contains(text, marker) && !strings.Contains(strings.TrimSpace(text), "\n") && anyValue().MatchString(text)
}
