// This file parses an artifact's source URL and options (go-getter syntax), and redacts secrets
// from errors.

package artifact

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/agent/bucket"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/lazy"
)

// The supported getters.
const (
	getterHTTP  = "https"
	getterGit   = "git"
	getterS3    = "s3"
	getterImage = "image"
)

// source is the parsed source URL and options of an artifact.
type source struct {
	display  string            // the address for messages while url is nil
	getter   string            // one of the supported getters
	image    string            // the name of a pushed image, for getterImage, which has no url
	url      *url.URL          // without the getter's own options
	subpath  string            // path or glob inside an archive or repository; "" for everything
	name     string            // the file name
	unnamed  bool              // the URL has no file name, so the destination can provide one
	archive  string            // one of archiveTypes; "" if the file is not unpacked
	checksum string            // unparsed; "" for none
	options  map[string]string // the options listed in getterOptions
	headers  map[string]string
	insecure bool
	secrets  []string       // values to redact from messages
	project  *projectAccess // nil unless it is a project's repository, or one of its submodules
}

// getterOptions lists the options that each getter consumes instead of sending them to the server.
var getterOptions = map[string][]string{
	getterHTTP: {"archive", "checksum", "filename"},
	getterGit:  {"ref", "sshkey", "depth"},
	getterS3:   {"archive", "checksum", "filename", "region", "version", "aws_access_key_id", "aws_access_key_secret", "aws_access_token"},
}

// String returns the URL for messages. It omits the user and the query, which can contain secrets.
func (s source) String() string {
	if s.url == nil {
		return strconv.Quote(s.display)
	}
	public := url.URL{Scheme: s.url.Scheme, Host: s.url.Host, Path: s.url.Path}
	return public.String()
}

// parseSource parses an artifact's source and options.
func parseSource(a cluster.Artifact) (source, error) {
	if name, ok := a.ImageName(); ok {
		return source{getter: getterImage, image: name, display: "image://" + name}, nil
	}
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
			address, subpath = text, "" // not an archive, so // is part of the URL
		}
	}
	u, err := url.Parse(address)
	if err != nil {
		if e, ok := errors.AsType[*url.Error](err); ok {
			err = e.Err // omit the URL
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

// setFileName determines the name of the downloaded file.
func (s *source) setFileName(mode string) error {
	s.name = path.Base(s.url.Path)
	if s.getter == getterGit {
		s.name = strings.TrimSuffix(s.name, ".git")
		return nil
	}
	const remedy = `set the file name with options { filename = "…" }`
	if name := s.options["filename"]; name != "" {
		s.name = name
	} else if s.getter == getterS3 && strings.HasSuffix(s.url.Path, "/") { // a prefix: the objects keep their own names
		s.name = "all"
		_, _, err := splitBucketURL(*s.url)
		return err
	} else if s.getter == getterHTTP && (s.url.Path == "" && mode != "dir" || s.url.Path == "/" && mode == "file") {
		s.name, s.unnamed = "index.html", true
	} else if strings.HasSuffix(s.url.Path, "/") && mode != "file" {
		return errors.New("the URL refers to a directory: use the URL of a file or an archive, or " + remedy)
	}
	if strings.ContainsAny(s.name, "/\x00") || slices.Contains([]string{"", ".", ".."}, s.name) {
		return errors.New("the URL has no file name: " + remedy)
	}
	return nil
}

var (
	// forcedGetter matches a getter prefix, as in git::https://…
	forcedGetter = lazy.Regexp(`^([A-Za-z0-9]+)::`)
	// scpAddress matches an scp-style address such as git@example.org:owner/repository.
	scpAddress = lazy.Regexp(`^([\w.-]+@[\w.-]+):([^:]+)$`)
	// knownGitHost matches repositories on well-known hosts, which need no scheme. The path after
	// the repository is a subpath.
	knownGitHost = lazy.Regexp(`^((?:github\.com|gitlab\.com|bitbucket\.org)/[^/]+/[^/]+)(?:/(/?.*))?$`)
	// s3Host matches Amazon S3 addresses, which need no scheme either.
	s3Host = lazy.Regexp(`^([\w.-]+\.)?s3[.-]([\w-]+\.)?amazonaws\.com/`)
	// gcsURL matches Google Cloud Storage addresses.
	gcsURL = lazy.Regexp(`^(https://)?(?:www\.googleapis\.com/storage/v1|storage\.googleapis\.com)/`)
)

// detectGetter returns the getter for a source and its full URL. It expands the shorthand forms
// that a host name implies.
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
			return getterGit, text, nil // the user wants the repository, not its web page
		}
		return getterHTTP, text, nil
	case getterGit, getterS3:
		return getter, text, nil
	}
	return "", "", fmt.Errorf("getter %.40q is not supported: serve the file over HTTPS or from a Git repository", getter)
}

// splitOptions stores the getter's options and returns the query for the server. It preserves the
// query's encoding, because the URL may be signed.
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
	if s.options["aws_access_key_id"] != "" && s.options["aws_access_key_secret"] == "" {
		return "", errors.New("option aws_access_key_id needs aws_access_key_secret too")
	}
	if version := s.options["version"]; version != "" {
		return "versionId=" + bucket.Escape(version, false), nil
	}
	return strings.Join(others, "&"), nil
}

// optionHint returns a hint for an unsupported option that users may expect, or "".
func optionHint(getter, option string) string {
	switch {
	case getter == getterGit && option == "checksum":
		return ": set ref to a commit to pin the content"
	case getter == getterS3 && option == "aws_profile":
		return ": the node's AWS profiles are not used"
	}
	return ""
}

// cutSubpath splits a URL at the first // after the host.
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

// detectArchive returns the archive type from the archive option, or else from the file extension.
// It returns "" if the file is not to be unpacked.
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

// redact removes the source's secrets from the error's message.
func (s source) redact(err error) error {
	text := err.Error()
	for _, secret := range s.secrets {
		if len(secret) >= 6 { // shorter values would match parts of ordinary words
			text = strings.ReplaceAll(text, secret, "…")
		}
	}
	if text == err.Error() {
		return err
	}
	return rewordedError{text, err}
}

// rewordedError is an error with another message, such as one without secrets.
type rewordedError struct {
	text string
	err  error
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.err }
