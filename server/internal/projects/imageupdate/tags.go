// Package imageupdate has the pure decisions about image updates: which tag is a newer version, and when
// an update may be applied.
package imageupdate

import (
	"cmp"
	"fmt"
	"math"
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
	form string
	// family is the form without what projects change between releases: a leading v, and a fourth number.
	family     string
	numbers    []int64 // of the version itself
	prerelease []int64 // its stage and number; nil for a release
	build      []int64 // the hotfix, and the numbers after it, such as those of ls281 and alpine3.20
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
	prerelease = lazy.Regexp(`(?i)^[-_.]?(alpha|beta|preview|pre|rc)(?:[-.]?(\d{1,9}))?($|[-_.])`)
	// shortPrerelease needs a number, because -dev is also a variant, and a letter can count hotfixes.
	shortPrerelease = lazy.Regexp(`^(a|b|[-.]dev|-[mM])(\d{1,3})($|[-_.])`)
	// hotfix follows a release, and precedes the next.
	hotfix = lazy.Regexp(`^-(?:hotfix|security)(?:[-.]?(\d{1,9}))?($|[-_.])`)
	// decimalHash matches the commit hashes without a letter, which are about 1 in 30. Eight digits can be a date.
	decimalHash = lazy.Regexp(`^(\d{7}|[013-9]\d{7}|2[1-9]\d{6})$`)
	// linuxServerBuild ends the tags of linuxserver.io, whose other numbers come and go between releases.
	linuxServerBuild = lazy.Regexp(`-ls(\d{1,9})$`)
	plainWord        = lazy.Regexp(`\b[a-z]{3,}\b`)
)

// stages orders prereleases.
var stages = map[string]int64{"dev": 0, "m": 1, "a": 1, "alpha": 1, "b": 2, "beta": 2, "pre": 3, "preview": 3, "rc": 4}

// releaseNumbers is how many numbers of a version name a release.
const releaseNumbers = 3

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
	if hashLabel().MatchString(prefix) || decimalHash().MatchString(first) || hexWord().MatchString(first) && !buildNumber().MatchString(first) {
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
	ok = v.parseSuffix(rest)
	v.family = fmt.Sprintf("%s/%c%d/%d/%s", strings.TrimSuffix(prefix, "v"), separator, len(v.release()), dateDigits, v.form)
	v.form = fmt.Sprintf("%s/%d/%s", prefix, len(v.numbers), v.family)
	return v, ok
}

func (v versionTag) release() []int64 { return v.numbers[:min(len(v.numbers), releaseNumbers)] }

// parseSuffix adds what follows the version numbers.
func (v *versionTag) parseSuffix(rest string) (ok bool) {
	found := prerelease().FindStringSubmatch(rest)
	if found == nil {
		found = shortPrerelease().FindStringSubmatch(rest)
	}
	if found != nil {
		number, _ := strconv.ParseInt(found[2], 10, 64) // 0 if there is none
		v.prerelease = []int64{stages[strings.ToLower(strings.Trim(found[1], "-."))], number}
		rest = found[3] + rest[len(found[0]):]
	}
	v.build = []int64{0}
	if found := hotfix().FindStringSubmatch(rest); found != nil {
		number, _ := strconv.ParseInt(found[1], 10, 64) // 0 if there is none
		v.build[0], rest = number+1, found[2]+rest[len(found[0]):]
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

// compare orders two tags of the same family.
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
// words, variant and precision. If a later release exists only with or without a leading v or a fourth
// number, it returns that. The tag must satisfy all valid constraints, and is a prerelease only if current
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
	versions, limit := parseFamily(best, tags)
	other, otherTag := best, "" // the newest of the family's other forms
	for _, tag := range tags {
		switch v, ok := versions[tag]; {
		case !ok || v.numbers[0] > limit || v.prerelease != nil && !acceptsPrerelease || !v.satisfies(all):
		case v.form == best.form && v.compare(best) > 0:
			best, newest = v, tag
		case v.form != best.form && v.compare(other) > 0:
			other, otherTag = v, tag
		}
	}
	if slices.Compare(other.release(), best.release()) > 0 {
		return otherTag
	}
	return newest
}

// maxMajorGap is the largest step between two major versions of one numbering, for versions below 10.
const maxMajorGap = 8

// parseFamily returns the tags of the current one's family, and the highest major version that continues its
// numbering. Some repositories have stray tags with higher numbers, such as 20.04.1 beside 5.1.2.
func parseFamily(current versionTag, tags []string) (versions map[string]versionTag, limit int64) {
	versions = map[string]versionTag{}
	var majors []int64
	for _, tag := range tags {
		if v, ok := parseTag(tag); ok && v.family == current.family {
			versions[tag], majors = v, append(majors, v.numbers[0])
		}
	}
	if limit = current.numbers[0]; limit == 0 || limit >= 10 || len(current.numbers) < releaseNumbers {
		return versions, math.MaxInt64 // 0.14.0 can be followed by 15.0.0, and counters have gaps
	}
	for _, major := range slices.Sorted(slices.Values(majors)) {
		if major > limit && major-limit <= maxMajorGap {
			limit = major
		}
	}
	return versions, limit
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
