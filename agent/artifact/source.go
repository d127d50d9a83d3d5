package artifact

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cluster/cluster/agent/bucket"
	"github.com/cluster/cluster/cluster"
)

// The ways to fetch.
const (
	getterHTTP = "https"
	getterGit  = "git"
	getterS3   = "s3"
)

// source is what the text and the options of an artifact mean.
type source struct {
	display  string            // the address as messages show it as long as it is not understood
	getter   string            // how it is fetched
	url      *url.URL          // where it is, without what is said to us alone
	subpath  string            // the part that is wanted of an archive or a repository, maybe a pattern; "" for all
	name     string            // what the file is called
	archive  string            // how it is packed: one of the kinds; "" if it stays as it is
	checksum string            // as it is written; "" for none
	options  map[string]string // what else is said to us, by the names of own
	headers  map[string]string
	insecure bool
	secrets  []string // texts that no message shows
}

// getterOptions are the options that are for us, not for the server.
var getterOptions = map[string][]string{
	getterHTTP: {"archive", "checksum", "filename"},
	getterGit:  {"ref", "sshkey", "depth"},
	getterS3:   {"archive", "checksum", "filename", "region", "version", "aws_access_key_id", "aws_access_key_secret", "aws_access_token"},
}

// String is the address as messages show it: neither a user nor a query is in it, where secrets can be.
func (s source) String() string {
	if s.url == nil {
		return strconv.Quote(s.display)
	}
	shown := url.URL{Scheme: s.url.Scheme, Host: s.url.Host, Path: s.url.Path}
	return shown.String()
}

// parseSource reads what people write as source and options.
func parseSource(a cluster.Artifact) (source, error) {
	s := source{headers: a.GetterHeaders, insecure: a.GetterInsecure}
	for _, value := range a.GetterHeaders {
		s.secrets = append(s.secrets, value)
		if _, token, found := strings.Cut(value, " "); found { // "Bearer …"
			s.secrets = append(s.secrets, token)
		}
	}
	text, query, _ := strings.Cut(strings.TrimSpace(a.GetterSource), "?")
	s.display = text[strings.LastIndexByte(text, '@')+1:]
	getter, text, err := detectGetter(text)
	if err != nil {
		return s, err
	}
	s.getter = getter
	if query, err = s.splitOptions(query, a.GetterOptions); err != nil {
		return s, err
	}
	address, subpath := cutSubpath(text)
	if getter != getterGit {
		if s.archive, err = detectArchive(address, s.options["archive"]); err != nil {
			return s, err
		}
		if s.archive == "" {
			address, subpath = text, "" // a file has no parts: // is in its address
		}
	}
	u, err := url.Parse(address)
	if err != nil {
		if e, ok := errors.AsType[*url.Error](err); ok {
			err = e.Err // without the address
		}
		return s, err
	}
	if password, set := u.User.Password(); set {
		s.secrets = append(s.secrets, password, url.QueryEscape(password))
	}
	u.RawQuery, u.Fragment = query, ""
	s.url, s.subpath, s.checksum = u, path.Clean("/" + subpath)[1:], s.options["checksum"]
	if u.Host == "" {
		return s, errors.New("the URL has no host: expected a URL such as https://example.org/file")
	}
	return s, s.setFileName(a.GetterMode)
}

// setFileName finds out what the file is called.
func (s *source) setFileName(mode string) error {
	s.name = path.Base(s.url.Path)
	if s.getter == getterGit {
		s.name = strings.TrimSuffix(s.name, ".git")
		return nil
	}
	const remedy = `set the file name with options { filename = "…" }`
	if name := s.options["filename"]; name != "" {
		s.name = name
	} else if s.getter == getterS3 && strings.HasSuffix(s.url.Path, "/") { // all that is below, by names of its own
		s.name = "all"
		_, _, err := splitBucketURL(*s.url)
		return err
	} else if strings.HasSuffix(s.url.Path, "/") && mode != "file" {
		return errors.New("the URL refers to a directory: use the URL of a file or an archive, or " + remedy)
	}
	if strings.ContainsAny(s.name, "/\x00") || slices.Contains([]string{"", ".", ".."}, s.name) {
		return errors.New("the URL has no file name: " + remedy)
	}
	return nil
}

var (
	// forcedGetter is the way of fetching that is written before an address, as in git::https://…
	forcedGetter = lazyRegexp(`^([A-Za-z0-9]+)::`)
	// scpAddress is how ssh names a place: git@example.org:owner/repository.
	scpAddress = lazyRegexp(`^([\w.-]+@[\w.-]+):([^:]+)$`)
	// knownGitHost are hosts of repositories, whose addresses people write without a scheme: what follows the repository is a part of it.
	knownGitHost = lazyRegexp(`^((?:github\.com|gitlab\.com|bitbucket\.org)/[^/]+/[^/]+)(?:/(/?.*))?$`)
	// s3Host are addresses of Amazon's S3, which people write without a scheme too.
	s3Host = lazyRegexp(`^([\w.-]+\.)?s3[.-]([\w-]+\.)?amazonaws\.com/`)
	// gcsURL are addresses of files at Google, as its programs write them.
	gcsURL = lazyRegexp(`^(https://)?(?:www\.googleapis\.com/storage/v1|storage\.googleapis\.com)/`)
)

// detectGetter is how an address is fetched, and the whole address: people leave out what a host's name says.
func detectGetter(text string) (getter, address string, err error) {
	if found := forcedGetter().FindStringSubmatch(text); found != nil {
		getter, text = strings.ToLower(found[1]), text[len(found[0]):]
	}
	if text == "" {
		return "", "", errors.New("source is required: set it to a URL such as https://example.org/file")
	}
	if found := scpAddress().FindStringSubmatch(text); found != nil && (getter == "" || getter == getterGit) {
		return getterGit, "ssh://" + found[1] + "/~/" + strings.TrimPrefix(found[2], "/"), nil
	}
	if found := knownGitHost().FindStringSubmatch(text); found != nil && (getter == "" || getter == getterGit) {
		repository, subpath := found[1], strings.TrimPrefix(found[2], "/")
		if subpath != "" {
			subpath = "//" + subpath
		}
		return getterGit, "https://" + repository + subpath, nil
	}
	if found := gcsURL().FindStringSubmatch(text); found != nil && (getter == "" && found[1] == "" || getter == "gcs") {
		return getterHTTP, "https://storage.googleapis.com/" + text[len(found[0]):], nil
	}
	if s3Host().MatchString(text) && (getter == "" || getter == getterS3) {
		return getterS3, "https://" + text, nil
	}
	scheme, rest, found := strings.Cut(text, "://")
	scheme = strings.ToLower(scheme)
	switch {
	case getter == "file", scheme == "file" && found, getter == "" && !found && strings.HasPrefix(strings.TrimLeft(text, "."), "/"):
		return "", "", errors.New("local files are not supported: put the content in a template, or serve the file over HTTPS")
	case !found:
		return "", "", errors.New("the URL has no scheme: add one, such as https://")
	case scheme == "ssh" && (getter == "" || getter == getterGit):
		return getterGit, text, nil
	case scheme != "http" && scheme != "https":
		return "", "", fmt.Errorf("scheme %.40q is not supported: serve the file over HTTPS", scheme)
	}
	repository, _ := cutSubpath(rest)
	switch getter {
	case "", "http", "https":
		if getter == "" && strings.HasSuffix(repository, ".git") {
			return getterGit, text, nil // a web page about the repository is not what anybody wants
		}
		return getterHTTP, text, nil
	case getterGit, getterS3:
		return getter, text, nil
	}
	return "", "", fmt.Errorf("getter %.40q is not supported: serve the file over HTTPS or from a Git repository", getter)
}

// splitOptions parts what is for us from what the server is asked with. The latter stays as it is written, as it may be signed.
func (s *source) splitOptions(query string, written map[string]string) (rest string, err error) {
	s.options = map[string]string{}
	var others []string
	for part := range strings.SplitSeq(query, "&") {
		key, value, _ := strings.Cut(part, "=")
		plain, err := url.QueryUnescape(value)
		if err != nil {
			plain = value
		}
		if slices.Contains(getterOptions[s.getter], key) {
			s.options[key] = plain
		} else if part != "" {
			others = append(others, part)
			s.secrets = append(s.secrets, value, plain)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(written)) {
		value := written[key]
		if slices.Contains(getterOptions[s.getter], key) {
			s.options[key] = value
			continue
		}
		others = append(others, url.QueryEscape(key)+"="+url.QueryEscape(value))
		s.secrets = append(s.secrets, value, url.QueryEscape(value))
	}
	for _, key := range []string{"sshkey", "aws_access_key_secret", "aws_access_token"} {
		s.secrets = append(s.secrets, s.options[key])
	}
	if s.getter != getterHTTP && len(others) > 0 {
		key, _, _ := strings.Cut(others[0], "=")
		return "", fmt.Errorf("%s does not support the option %.40q, only %s%s", s.getter, key, strings.Join(getterOptions[s.getter], ", "), optionHint(s.getter, key))
	}
	if version := s.options["version"]; version != "" {
		return "versionId=" + bucket.Escape(version, false), nil
	}
	return strings.Join(others, "&"), nil
}

// optionHint is what to write in place of an option that somebody may expect.
func optionHint(getter, option string) string {
	switch {
	case getter == getterGit && option == "checksum":
		return ": set ref to a commit to pin the content"
	case getter == getterS3 && option == "aws_profile":
		return ": the node's AWS profiles are not used"
	}
	return ""
}

// cutSubpath cuts the part that is wanted off an address: what follows // after the host.
func cutSubpath(text string) (address, subpath string) {
	from := 0
	if i := strings.Index(text, "://"); i >= 0 {
		from = i + len("://")
	}
	i := strings.Index(text[from:], "//")
	if i < 0 {
		return text, ""
	}
	return text[:from+i], text[from+i+2:]
}

// detectArchive is how a file is packed: as the option says, else as its name does. "" stands for a file that stays as it is.
func detectArchive(address, option string) (string, error) {
	unpack, err := strconv.ParseBool(cmp.Or(option, "true"))
	switch {
	case slices.Contains(archiveTypes, option):
		return option, nil
	case err != nil:
		return "", fmt.Errorf(`option archive is %.40q: expected "false" to skip unpacking, or one of %s`, option, strings.Join(archiveTypes, ", "))
	case !unpack:
		return "", nil
	}
	for _, kind := range archiveTypes {
		if strings.HasSuffix(strings.ToLower(address), "."+kind) {
			return kind, nil
		}
	}
	return "", nil
}

// redact is an error without what no message shows.
func (s source) redact(err error) error {
	text := err.Error()
	for _, secret := range s.secrets {
		if len(secret) >= 6 { // shorter ones are parts of words
			text = strings.ReplaceAll(text, secret, "…")
		}
	}
	if text == err.Error() {
		return err
	}
	return redactedError{text, err}
}

// redactedError is an error whose text does not show all of it.
type redactedError struct {
	text string
	err  error
}

func (e redactedError) Error() string { return e.text }
func (e redactedError) Unwrap() error { return e.err }

// lazyRegexp is a regular expression that is made when it is first needed: most nodes never fetch anything, and all together are 100 KB.
func lazyRegexp(text string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(text) })
}
