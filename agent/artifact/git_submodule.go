// This file fetches Git submodules.

package artifact

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

const (
	maxSubmoduleDepth = 5
	maxGitmodulesSize = 1 << 20 // in bytes
)

// submodule is a commit of another repository, at a path in this one.
type submodule struct{ path, url, commit string }

// submodules lists the submodules of a commit. git only reads the list: fetching them with git
// would run more code than necessary.
func (g *gitRunner) submodules(ctx context.Context, commit string) ([]submodule, error) {
	text, err := g.output(ctx, "config", "--blob", commit+":.gitmodules", "--null", "--list")
	if err != nil {
		return nil, err
	}
	found := map[string]*submodule{}
	var names []string
	for entry := range strings.SplitSeq(text, "\x00") {
		key, value, _ := strings.Cut(entry, "\n")
		dot := strings.LastIndexByte(key, '.')
		if !strings.HasPrefix(key, "submodule.") || dot < len("submodule.") {
			continue
		}
		name := key[:dot]
		if found[name] == nil {
			found[name] = &submodule{}
			names = append(names, name)
		}
		switch key[dot+1:] {
		case "path":
			found[name].path = value
		case "url":
			found[name].url = value
		}
	}
	var modules []submodule
	for _, name := range names {
		m := found[name]
		if !filepath.IsLocal(m.path) || m.url == "" {
			continue
		}
		if text, err := g.output(ctx, "rev-parse", "--quiet", "--verify", commit+":"+path.Clean(m.path)); err == nil { // otherwise it exists only in .gitmodules
			m.commit = strings.TrimSpace(text)
			modules = append(modules, *m)
		}
	}
	return modules, nil
}

// skippedSubmodule is a submodule of a project's repository that could not be fetched.
type skippedSubmodule struct {
	path string // relative to the outermost repository
	err  error
}

// cloneSubmodules fetches the submodules that overlap the requested subpath. A project's files can
// refer to the whole repository, so it then gets the others too. It may use none of them, so it skips
// any that fails, and leaves a directory without permissions, on which every use fails.
func (c *cloneState) cloneSubmodules(ctx context.Context, s source, modules []submodule, into *os.Root, depth int) error {
	isOutside := func(m submodule) bool { return !overlapsSubpath(s.subpath, path.Clean(m.path)) }
	wanted := slices.DeleteFunc(slices.Clone(modules), isOutside)
	if s.project != nil {
		wanted = append(wanted, slices.DeleteFunc(modules, func(m submodule) bool { return !isOutside(m) })...)
	}
	parent := c.dir
	for _, m := range wanted {
		c.dir = path.Join(parent, m.path)
		err := c.cloneSubmodule(ctx, s, m, into, depth)
		if err == nil {
			continue
		}
		if s.project == nil {
			return err
		}
		c.skipped = append(c.skipped, skippedSubmodule{path.Join(parent, m.path), err})
		if err := cmp.Or(into.RemoveAll(m.path), into.Mkdir(m.path, 0)); err != nil {
			return err
		}
	}
	return nil
}

func (c *cloneState) cloneSubmodule(ctx context.Context, s source, m submodule, into *os.Root, depth int) error {
	if depth == maxSubmoduleDepth {
		return invalidError{fmt.Errorf("submodules are nested more than %d levels deep", maxSubmoduleDepth)}
	}
	name := c.dir
	if s.project == nil { // the errors of its parents name them
		name = m.path
	}
	from, err := s.submoduleSource(m)
	if err != nil {
		err = invalidError{err}
	} else {
		err = into.MkdirAll(m.path, 0o755)
	}
	if err == nil {
		err = c.cloneInto(ctx, from, into, m.path, depth+1)
	}
	if err != nil {
		return fmt.Errorf("submodule %s, %s: %w", name, from, from.redact(causeOr(ctx, err)))
	}
	return nil
}

// isInaccessible reports whether a fetch has failed for lack of access, rather than by an outage.
func isInaccessible(err error) bool {
	return errors.Is(err, ErrInvalid) || errors.As(err, new(deniedError)) || errors.As(err, new(rejectedKeyError)) ||
		errors.As(err, new(unknownHostError)) || errors.As(err, new(remoteError))
}

// cloneInto fetches a repository into a subdirectory of parent.
func (c *cloneState) cloneInto(ctx context.Context, s source, parent *os.Root, dir string, depth int) error {
	into, err := parent.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer into.Close()
	return c.cloneRepository(ctx, s, into, depth)
}

// overlapsSubpath reports whether subpath contains dir or is inside it. An empty subpath or a glob
// overlaps everything.
func overlapsSubpath(subpath, dir string) bool {
	return subpath == "" || strings.ContainsAny(subpath, `*?[\`) || strings.HasPrefix(dir+"/", subpath+"/") || strings.HasPrefix(subpath, dir+"/")
}

// submoduleSource returns the source of a submodule, whose URL may be relative to s. Headers and
// passwords are passed on only to the same host.
func (s source) submoduleSource(m submodule) (source, error) {
	address := m.url
	if strings.HasPrefix(address, "./") || strings.HasPrefix(address, "../") {
		resolved := url.URL{Scheme: s.url.Scheme, Host: s.url.Host, Path: path.Join(s.url.Path, address)}
		address = resolved.String()
	}
	_, whole, err := detectGetter("git::" + address)
	if err != nil {
		return source{display: address}, err
	}
	rest, bySSH := strings.CutPrefix(whole, "ssh://git@")
	host, _, _ := strings.Cut(rest, "/")
	hasKey := s.options["sshkey"] != "" && (s.project == nil || host == s.url.Hostname()) // a deploy key is for one host
	if bySSH && !hasKey && slices.Contains([]string{"github.com", "gitlab.com", "bitbucket.org"}, host) {
		whole = "https://" + strings.Replace(rest, "/~/", "/", 1) // public repositories need no key over HTTPS
	}
	a := cluster.Artifact{GetterSource: "git::" + whole, GetterOptions: map[string]string{"ref": m.commit}}
	if strings.HasPrefix(whole, "ssh://") {
		a.GetterOptions["sshkey"] = s.options["sshkey"]
	}
	other, err := parseSource(a)
	other.project = s.project
	if err == nil && sameOrigin(other.url, s.url) {
		other.insecure, other.headers, other.secrets = s.insecure, s.headers, append(other.secrets, s.secrets...)
		if other.url.User == nil {
			other.url.User = s.url.User
		}
	}
	return other, err
}
