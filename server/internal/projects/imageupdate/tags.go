// Package imageupdate has the pure decisions about image updates: which tag is a newer version, and when
// an update may be applied.
package imageupdate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/go-version"
)

// versionTag is a tag such as v1.2.3-alpine.
type versionTag struct {
	prefix, suffix string
	separator      byte
	numbers        []int64
	// dateDigits is the length of the first number if that is a year or a date, and otherwise 0. Some
	// repositories have both 10.8.0 and 2021.12.16, which cannot be compared.
	dateDigits int
}

func isDigit(r rune) bool { return r >= '0' && r <= '9' }

func parseTag(tag string) (v versionTag, ok bool) {
	start := strings.IndexFunc(tag, isDigit)
	if start < 0 {
		return v, false
	}
	v.prefix, v.suffix, v.separator = tag[:start], tag[start:], '.'
	for {
		digits := len(v.suffix) - len(strings.TrimLeftFunc(v.suffix, isDigit))
		number, err := strconv.ParseInt(v.suffix[:digits], 10, 64)
		if err != nil {
			return v, false
		}
		v.numbers, v.suffix = append(v.numbers, number), v.suffix[digits:]
		if len(v.numbers) == 1 && digits >= len("2000") {
			if v.dateDigits = digits; digits == len("2000") && strings.HasPrefix(v.suffix, "-") {
				v.separator = '-'
			}
		}
		if len(v.suffix) < 2 || v.suffix[0] != v.separator || !isDigit(rune(v.suffix[1])) {
			break
		}
		v.suffix = v.suffix[1:]
	}
	// A letter beside a number can be part of a commit hash.
	return v, (v.suffix == "" || strings.ContainsAny(v.suffix[:1], "-_.")) &&
		(v.prefix == "" || v.prefix == "v" || strings.ContainsAny(v.prefix[len(v.prefix)-1:], "-_."))
}

func (v versionTag) hasFormOf(other versionTag) bool {
	return v.prefix == other.prefix && v.suffix == other.suffix && v.separator == other.separator &&
		len(v.numbers) == len(other.numbers) && v.dateDigits == other.dateDigits
}

func (v versionTag) satisfies(c version.Constraints) bool {
	var parts []string
	for _, n := range v.numbers {
		parts = append(parts, strconv.FormatInt(n, 10))
	}
	parsed, err := version.NewVersion(strings.Join(parts, "."))
	return err == nil && c.Check(parsed)
}

// IsVersion reports whether a tag has a version number, so that there can be newer tags.
func IsVersion(tag string) bool {
	_, ok := parseTag(tag)
	return ok
}

// CheckConstraint validates a version constraint.
func CheckConstraint(text string) error {
	if _, err := version.NewConstraint(text); err != nil {
		return fmt.Errorf("invalid version constraint %.60q: use one such as \"~> 16.0\" or \">= 2, < 3\"", text)
	}
	return nil
}

// NewestTag returns the highest of the tags that is newer than current, and has the same prefix, suffix
// and precision. It must satisfy all valid constraints. The result is "" if there is none.
func NewestTag(current string, tags, constraints []string) (newest string) {
	best, ok := parseTag(current)
	if !ok {
		return ""
	}
	var all version.Constraints
	for _, text := range constraints {
		parsed, _ := version.NewConstraint(text)
		all = append(all, parsed...)
	}
	for _, tag := range tags {
		if v, ok := parseTag(tag); ok && v.hasFormOf(best) && slices.Compare(v.numbers, best.numbers) > 0 && v.satisfies(all) {
			best, newest = v, tag
		}
	}
	return newest
}

// SplitReference splits an image reference. name has the tag, if there is one. tag is "latest" for a name
// without tag and digest.
func SplitReference(reference string) (name, tag, digest string) {
	name, digest, _ = strings.Cut(reference, "@")
	if _, tag, _ = strings.Cut(name[strings.LastIndexByte(name, '/')+1:], ":"); tag == "" && digest == "" {
		tag = "latest"
	}
	return name, tag, digest
}
