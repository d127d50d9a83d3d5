// Package imageupdate has the pure decisions about image updates: which tag is a newer version, and when
// an update may be applied.
package imageupdate

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/go-version"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/lazy"
)

// versionTag is a tag such as v1.2.3-rc1-alpine3.20.
type versionTag struct {
	// form is the tag without its version numbers, commit hashes and prerelease. Only tags of one form
	// can be compared.
	form       string
	numbers    []int64 // of the version itself
	prerelease []int64 // its stage and number; nil for a release
	build      []int64 // the numbers after the version, such as those of ls281 and alpine3.20
}

var (
	tagPart    = lazy.Regexp(`[^-_.]+|[-_.]`)
	digits     = lazy.Regexp(`\d+`)
	commitHash = lazy.Regexp(`^g?[0-9a-f]{7,}$`)
	// hexWord also matches short hashes. A build number such as b4567 is not one.
	hexWord     = lazy.Regexp(`^[0-9a-f]*[a-f][0-9a-f]*$`)
	buildNumber = lazy.Regexp(`^b\d{1,5}$`)
	hashLabel   = lazy.Regexp(`(^|[-_.])(sha|sha256|commit|git)[-_.]$`)
	platform    = lazy.Regexp(`^(amd64|arm64|aarch64|arm32|armv\d|i386|x86|x64|ppc64le|s390x|riscv64)(v\d)?$`)
	// variant matches a suffix whose number the user has chosen, so an update must keep it.
	variant    = lazy.Regexp(`^[-_.](pg|php|py|python|node|jdk|jre|java|cuda|cu|rocm|libtorrentv|debian-|x86_)\d+(\.\d+)*`)
	prerelease = lazy.Regexp(`^[-_.]?(alpha|beta|rc)(?:[-.]?(\d{1,9}))?($|[-_.])`)
	// linuxServerBuild ends the tags of linuxserver.io, whose other numbers come and go between releases.
	linuxServerBuild = lazy.Regexp(`-ls(\d{1,9})$`)
	plainWord        = lazy.Regexp(`\b[a-z]{3,}\b`)
)

func isDigit(r rune) bool { return r >= '0' && r <= '9' }

// versionStart returns the index of the first digit that is not part of a platform's name, or -1.
func versionStart(tag string) int {
	for _, at := range tagPart().FindAllStringIndex(tag, -1) {
		part := tag[at[0]:at[1]]
		if i := strings.IndexFunc(part, isDigit); i >= 0 && !platform().MatchString(part) && !strings.HasSuffix(tag[:at[1]], "x86_64") {
			return at[0] + i
		}
	}
	return -1
}

func parseTag(tag string) (v versionTag, ok bool) {
	start := versionStart(tag)
	if start < 0 {
		return v, false
	}
	prefix, rest, separator, dateDigits := tag[:start], tag[start:], byte('.'), 0
	first := tagPart().FindString(tag[strings.LastIndexAny(prefix, "-_.")+1:])
	if hashLabel().MatchString(prefix) || hexWord().MatchString(first) && !buildNumber().MatchString(first) {
		return v, false
	}
	for {
		length := len(rest) - len(strings.TrimLeftFunc(rest, isDigit))
		number, err := strconv.ParseInt(rest[:length], 10, 64)
		if err != nil {
			return v, false
		}
		v.numbers, rest = append(v.numbers, number), rest[length:]
		if len(v.numbers) == 1 && length >= len("2000") { // some repositories have both 10.8.0 and 2021.12.16
			if dateDigits = length; length == len("2000") && strings.HasPrefix(rest, "-") {
				separator = '-'
			}
		}
		if len(rest) < 2 || rest[0] != separator || !isDigit(rune(rest[1])) {
			break
		}
		rest = rest[1:]
	}
	if buildNumber().MatchString(first) {
		dateDigits = 0
	}
	v.form = fmt.Sprintf("%s/%c%d/%d/", prefix, separator, len(v.numbers), dateDigits)
	return v, v.parseSuffix(rest)
}

// parseSuffix adds what follows the version numbers.
func (v *versionTag) parseSuffix(rest string) (ok bool) {
	if found := prerelease().FindStringSubmatch(rest); found != nil {
		number, _ := strconv.ParseInt(found[2], 10, 64) // 0 if there is none
		v.prerelease = []int64{int64(slices.Index([]string{"alpha", "beta", "rc"}, found[1])), number}
		rest = found[3] + rest[len(found[0]):]
	}
	if found := linuxServerBuild().FindStringSubmatch(rest); found != nil {
		rest = strings.Join(append(plainWord().FindAllString(rest, -1), "ls"+found[1]), "-")
	}
	for rest != "" {
		part := cmp.Or(variant().FindString(rest), tagPart().FindString(rest))
		rest = rest[len(part):]
		switch {
		case variant().MatchString(part), platform().MatchString(part):
			v.form += part
		case commitHash().MatchString(part): // or a date, which can be ordered
			v.form += "<hash>"
			number, err := strconv.ParseInt(part, 10, 64)
			if err != nil {
				number = unordered
			}
			v.build = append(v.build, number)
		default:
			v.form += digits().ReplaceAllString(part, "#")
			for _, text := range digits().FindAllString(part, -1) {
				number, err := strconv.ParseInt(text, 10, 64)
				if err != nil {
					return false
				}
				v.build = append(v.build, number)
			}
		}
	}
	return true
}

// unordered stands for a commit hash in versionTag.build.
const unordered = -1

// compare orders two tags of the same form.
func (v versionTag) compare(other versionTag) int {
	return cmp.Or(slices.Compare(v.numbers, other.numbers), lists.CompareBool(v.prerelease == nil, other.prerelease == nil),
		slices.Compare(v.prerelease, other.prerelease), slices.CompareFunc(v.build, other.build, func(a, b int64) int {
			if a == unordered || b == unordered {
				return 0
			}
			return cmp.Compare(a, b)
		}))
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

// IsChannel reports whether a tag is a name such as latest or stable, whose updates are new digests.
func IsChannel(tag string) bool { return versionStart(tag) < 0 }

// CheckConstraint validates a version constraint.
func CheckConstraint(text string) error {
	if _, err := version.NewConstraint(text); err != nil {
		return fmt.Errorf("invalid version constraint %.60q: use one such as \"~> 16.0\" or \">= 2, < 3\"", text)
	}
	return nil
}

// NewestTag returns the highest of the tags that is newer than current, and has the same form: the same
// words, variant and precision. It must satisfy all valid constraints, and is a prerelease only if current
// is one. The result is "" if there is none.
func NewestTag(current string, tags, constraints []string) (newest string) {
	best, ok := parseTag(current)
	if !ok {
		return ""
	}
	acceptsPrerelease := best.prerelease != nil
	var all version.Constraints
	for _, text := range constraints {
		parsed, _ := version.NewConstraint(text)
		all = append(all, parsed...)
	}
	for _, tag := range tags {
		if v, ok := parseTag(tag); ok && v.form == best.form && (acceptsPrerelease || v.prerelease == nil) && v.compare(best) > 0 && v.satisfies(all) {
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
