package artifact

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/cluster/cluster/internal/text/lazy"
	"github.com/cluster/cluster/server/api"
)

// This file fetches Git repositories with the host's git binary, which is trusted as little as the
// repository. git gets a clean environment and only a generated configuration, so it runs no hooks,
// helpers or filters. It checks out no files: it produces a tar archive, which is unpacked like any
// other. It connects only to a local relay, and it runs as the task's user if the agent can switch
// users.

var (
	// refName matches a branch, tag or commit that git cannot mistake for an option or refspec.
	refName = lazy.Regexp(`^[^-\s\x00-\x1f~^:?*\[\\+][^\s\x00-\x1f~^:?*\[\\]*$`)
	// commitPrefix matches a full or abbreviated commit hash.
	commitPrefix = lazy.Regexp(`^[0-9a-f]{4,64}$`)
)

// checkRef validates a branch, tag or commit. "" is the default branch.
func checkRef(ref string) error {
	if ref != "" && (!refName().MatchString(ref) || strings.Contains(ref, "..")) {
		return invalidError{fmt.Errorf("%.200q is not a valid branch, tag or commit", ref)}
	}
	return nil
}

func unknownRefError(ref string) error {
	if ref == "" {
		return errors.New("the repository is empty, or its default branch does not exist: push a commit, or name a branch")
	}
	return fmt.Errorf("the repository has no branch, tag or commit %s", ref)
}

// clone stages the files of a commit and its submodules, without history.
func (f *Fetcher) clone(ctx context.Context, s source, p *installer, staging *os.Root, progress *progressReporter) error {
	git, err := newGitRunner(p.root, p.gitDir, p.uid, p.gid)
	if err != nil {
		return fmt.Errorf("%w, or fetch an archive of the repository over HTTPS", err)
	}
	defer git.removeRepository()
	into, err := staging.OpenRoot(contentDir)
	if err != nil {
		return err
	}
	defer into.Close()
	c := &cloneState{fetcher: f, progress: progress, git: git}
	return c.cloneRepository(ctx, s, into, 0)
}

// cloneState tracks the fetch of a repository and its submodules, which share one set of limits.
type cloneState struct {
	fetcher  *Fetcher
	progress *progressReporter
	git      *gitRunner
	head     *api.GitCommit // if not nil, it receives the commit of the outermost repository
	dir      string         // of the repository that is being fetched, relative to the outermost
	skipped  []skippedSubmodule

	received, written int64 // bytes
	files             int
}

// cloneRepository writes the files of one repository and its submodules to into. depth is its
// submodule nesting level.
func (c *cloneState) cloneRepository(ctx context.Context, s source, into *os.Root, depth int) error {
	ref := s.options["ref"]
	if err := checkRef(ref); err != nil {
		return err
	}
	relay, err := c.fetcher.newRelay(ctx, s, c.fetcher.config.MaxBytes-c.received, c.progress.downloadProgress(s.name))
	if err != nil {
		return err
	}
	defer relay.close()
	if err := c.git.initRepository(relay.address); err != nil {
		return err
	}
	commit, err := c.git.fetch(ctx, ref)
	if err != nil {
		if reason := relay.firstError(); reason != nil {
			return s.project.explain(reason)
		}
		return explainGitError(ctx, err, relay.address, s)
	}
	if depth == 0 && c.head != nil {
		if *c.head, err = c.git.describe(ctx, commit); err != nil {
			return explainGitError(ctx, err, relay.address, s)
		}
	}
	c.progress.report("unpacking " + s.name)
	c.received += relay.received()
	u := c.fetcher.newUnpacker(ctx, c.received, into)
	u.bytesLeft, u.filesLeft = u.bytesLeft-c.written, u.filesLeft-c.files
	if err := c.git.unpack(ctx, commit, u); err != nil {
		return explainGitError(ctx, err, relay.address, s)
	}
	c.written, c.files = u.maxBytes-u.bytesLeft, u.maxFiles-u.filesLeft
	if list, err := into.Lstat(".gitmodules"); err != nil || !list.Mode().IsRegular() || list.Size() > maxGitmodulesSize {
		return nil
	}
	modules, err := c.git.submodules(ctx, commit)
	if err != nil {
		return explainGitError(ctx, err, relay.address, s)
	}
	return c.cloneSubmodules(ctx, s, modules, into, depth)
}

// initRepository creates an empty bare repository whose origin is address.
func (g *gitRunner) initRepository(address string) error {
	if err := g.removeRepository(); err != nil {
		return err
	}
	config := fmt.Sprintf(`[core]
	repositoryformatversion = 0
	bare = true
	hooksPath = /dev/null
[remote "origin"]
	url = %s
[protocol]
	allow = never
[protocol "http"]
	allow = always
[protocol "git"]
	allow = always
[http]
	followRedirects = false
[gc]
	auto = 0
[tar]
	umask = 0022
`, address)
	for _, file := range []struct{ name, text string }{
		{"", ""}, {"objects", ""}, {"refs", ""}, {"info", ""},
		{"HEAD", "ref: refs/heads/none\n"},
		{"config", config},
		{"info/attributes", "* -export-ignore -export-subst -filter -ident\n"}, // export all files unmodified
	} {
		name, err := filepath.Join(g.name, file.name), error(nil)
		if file.text == "" {
			err = g.root.Mkdir(name, 0o700)
		} else {
			err = g.root.WriteFile(name, []byte(file.text), 0o600)
		}
		if uid, gid, switchUser := gitUser(g.uid, g.gid); err == nil && switchUser {
			err = g.root.Lchown(name, uid, gid)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// gitRunner runs git commands in one repository.
type gitRunner struct {
	binary   string
	root     *os.Root
	name     string // the repository's directory, in root
	uid, gid int    // the task's user
}

func newGitRunner(root *os.Root, name string, uid, gid int) (*gitRunner, error) {
	binary, err := exec.LookPath("git")
	if err != nil {
		return nil, errors.New("git is not installed on this node: install it")
	}
	return &gitRunner{binary: binary, root: root, name: name, uid: uid, gid: gid}, nil
}

func (g *gitRunner) removeRepository() error { return g.root.RemoveAll(g.name) }

func (g *gitRunner) command(ctx context.Context, args ...string) *exec.Cmd {
	c := exec.CommandContext(ctx, g.binary, args...)
	c.Dir = filepath.Join(g.root.Name(), g.name)
	c.Env = []string{
		"PATH=" + filepath.Dir(g.binary) + ":/usr/bin:/bin", "HOME=" + c.Dir, "LC_ALL=C", "GIT_DIR=.",
		"GIT_CONFIG_NOSYSTEM=1", "GIT_CONFIG_GLOBAL=/dev/null", "GIT_TERMINAL_PROMPT=0", "GIT_ASKPASS=/bin/false",
	}
	c.WaitDelay = 5 * time.Second
	restrictCommand(c, g.uid, g.gid)
	return c
}

// gitError is a failed git command with its standard error.
type gitError struct {
	stderr string
	err    error
}

func (e gitError) Error() string { return e.stderr }
func (e gitError) Unwrap() error { return e.err }

func (g *gitRunner) run(ctx context.Context, args ...string) error {
	_, err := g.output(ctx, args...)
	return err
}

func (g *gitRunner) output(ctx context.Context, args ...string) (string, error) {
	var out, stderr bytes.Buffer
	c := g.command(ctx, args...)
	c.Stdout, c.Stderr = &out, &stderr
	if err := startGit(c); err != nil {
		return "", fmt.Errorf("start git: %w", err)
	}
	if err := c.Wait(); err != nil {
		return "", gitError{stderr.String(), err}
	}
	return out.String(), nil
}

// fetch fetches a branch, tag or commit, or HEAD if ref is empty. It returns the commit's local
// name.
func (g *gitRunner) fetch(ctx context.Context, ref string) (commit string, err error) {
	want := cmp.Or(ref, "HEAD")
	err = g.run(ctx, "fetch", "--quiet", "--no-tags", "--depth=1", "origin", want)
	if err != nil && strings.Contains(err.Error(), "dumb http") { // the dumb protocol does not support shallow fetches
		err = g.run(ctx, "fetch", "--quiet", "--no-tags", "origin", want)
	}
	if err != nil && ctx.Err() == nil && commitPrefix().MatchString(ref) { // not every server serves a commit by hash, and none by an abbreviated hash
		if all := g.run(ctx, "fetch", "--quiet", "origin", "+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*"); all != nil {
			return "", all
		}
		return ref, g.run(ctx, "rev-parse", "--quiet", "--verify", ref+"^{commit}")
	}
	return "FETCH_HEAD", err
}

// unpack extracts the files of a commit.
func (g *gitRunner) unpack(ctx context.Context, commit string, u *unpacker) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var stderr bytes.Buffer
	c := g.command(ctx, "archive", "--format=tar", commit)
	c.Stderr = &stderr
	out, err := c.StdoutPipe()
	if err != nil {
		return err
	}
	if err := startGit(c); err != nil {
		return err
	}
	err = u.unpackTar(out)
	if err == nil {
		_, err = io.Copy(io.Discard, out) // the padding after the archive
	}
	if err != nil {
		cancel()
	}
	if waitErr := c.Wait(); err == nil && waitErr != nil {
		err = gitError{stderr.String(), waitErr}
	}
	return err
}

// explainGitError rewrites a git error for users, who know the source URL but not the relay.
func explainGitError(ctx context.Context, err error, relay string, s source) error {
	f, isGitErr := errors.AsType[gitError](err)
	if ctx.Err() != nil || !isGitErr {
		return causeOr(ctx, err)
	}
	if ref := s.options["ref"]; strings.Contains(f.stderr, "couldn't find remote ref") || ref != "" && f.stderr == "" {
		return unknownRefError(ref)
	}
	text := strings.TrimSpace(strings.ReplaceAll(f.stderr, relay, s.String()))
	if text == "" {
		return fmt.Errorf("git: %w", f.err)
	}
	return fmt.Errorf("git: %s", text[strings.LastIndexByte(text, '\n')+1:])
}
