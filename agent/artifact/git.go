package artifact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// A repository is fetched by the machine's own git, which is trusted as little as what it fetches. It gets an empty environment and a
// configuration of ours alone, so that it runs no hook, helper or filter; it writes no file of the repository, but hands them over
// as a tar, which is unpacked like any other; it speaks with a relay of ours and with nobody else; and where the agent may
// choose, it runs as the task's user.

var (
	// refName is what can name a branch, a tag or a commit without being taken for anything else.
	refName = lazyRegexp(`^[^-\s\x00-\x1f~^:?*\[\\+][^\s\x00-\x1f~^:?*\[\\]*$`)
	// commitPrefix is the beginning of a commit's name.
	commitPrefix = lazyRegexp(`^[0-9a-f]{4,64}$`)
)

// clone makes the files of a commit and of its submodules, without their history.
func (f *Fetcher) clone(ctx context.Context, s source, p *installer, staging *os.Root, progress *progressReporter) error {
	binary, err := exec.LookPath("git")
	if err != nil {
		return errors.New("git is not installed on this node: install it, or fetch an archive of the repository over HTTPS")
	}
	into, err := staging.OpenRoot(contentDir)
	if err != nil {
		return err
	}
	defer into.Close()
	defer p.root.RemoveAll(p.gitDir)
	c := &cloneState{fetcher: f, installer: p, progress: progress, git: gitRunner{binary: binary, dir: filepath.Join(p.allocDir, p.gitDir), uid: p.uid, gid: p.gid}}
	return c.cloneRepository(ctx, s, into, 0)
}

// cloneState is a repository with its submodules on the way here. One bound is for all of them.
type cloneState struct {
	fetcher   *Fetcher
	installer *installer
	progress  *progressReporter
	git       gitRunner

	received, written int64 // bytes
	files             int
}

// cloneRepository makes the files of one repository in a folder, and those of its submodules, which are so deep in others.
func (c *cloneState) cloneRepository(ctx context.Context, s source, into *os.Root, depth int) error {
	ref := s.options["ref"]
	if ref != "" && (!refName().MatchString(ref) || strings.Contains(ref, "..")) {
		return invalidError{fmt.Errorf("%.200q is not a valid branch, tag or commit", ref)}
	}
	relay, err := c.fetcher.newRelay(ctx, s, c.fetcher.config.MaxBytes-c.received, c.progress.downloadProgress(s.name))
	if err != nil {
		return err
	}
	defer relay.close()
	if err := c.installer.initRepository(relay.address); err != nil {
		return err
	}
	commit, err := c.git.fetch(ctx, ref)
	if err != nil {
		if reason := relay.firstError(); reason != nil {
			return reason
		}
		return explainGitError(ctx, err, relay.address, s)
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

// initRepository makes an empty repository whose origin is the given address.
func (in *installer) initRepository(address string) error {
	if err := in.root.RemoveAll(in.gitDir); err != nil {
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
		{"info/attributes", "* -export-ignore -export-subst -filter -ident\n"}, // all files, as they are
	} {
		name, err := filepath.Join(in.gitDir, file.name), error(nil)
		if file.text == "" {
			err = in.root.Mkdir(name, 0o700)
		} else {
			err = in.root.WriteFile(name, []byte(file.text), 0o600)
		}
		if uid, gid, switchUser := gitUser(in.uid, in.gid); err == nil && switchUser {
			err = in.root.Lchown(name, uid, gid)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// gitRunner runs the machine's git in one repository.
type gitRunner struct {
	binary, dir string
	uid, gid    int // the task's user
}

func (g *gitRunner) command(ctx context.Context, args ...string) *exec.Cmd {
	c := exec.CommandContext(ctx, g.binary, args...)
	c.Dir = g.dir
	c.Env = []string{
		"PATH=" + filepath.Dir(g.binary) + ":/usr/bin:/bin", "HOME=" + g.dir, "LC_ALL=C", "GIT_DIR=.",
		"GIT_CONFIG_NOSYSTEM=1", "GIT_CONFIG_GLOBAL=/dev/null", "GIT_TERMINAL_PROMPT=0", "GIT_ASKPASS=/bin/false",
	}
	c.WaitDelay = 5 * time.Second
	restrictCommand(c, g.uid, g.gid)
	return c
}

// gitError is what git said when it failed.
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
	if err := c.Run(); err != nil {
		return "", gitError{stderr.String(), err}
	}
	return out.String(), nil
}

// fetch fetches a branch, a tag or a commit, or what the repository itself shows first, and says how it is called now.
func (g *gitRunner) fetch(ctx context.Context, ref string) (commit string, err error) {
	want := ref
	if want == "" {
		want = "HEAD"
	}
	err = g.run(ctx, "fetch", "--quiet", "--no-tags", "--depth=1", "origin", want)
	if err != nil && strings.Contains(err.Error(), "dumb http") { // a folder on a web server, which gives all or nothing
		err = g.run(ctx, "fetch", "--quiet", "--no-tags", "origin", want)
	}
	if err != nil && ctx.Err() == nil && commitPrefix().MatchString(ref) { // not every server gives a commit by its name, and none by a part of it
		if all := g.run(ctx, "fetch", "--quiet", "origin", "+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*"); all != nil {
			return "", all
		}
		return ref, g.run(ctx, "rev-parse", "--quiet", "--verify", ref+"^{commit}")
	}
	return "FETCH_HEAD", err
}

// unpack makes the files of a commit.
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
	if err := c.Start(); err != nil {
		return err
	}
	err = u.unpackTar(out)
	if err == nil {
		_, err = io.Copy(io.Discard, out) // what fills the last block
	}
	if err != nil {
		cancel()
	}
	if waitErr := c.Wait(); err == nil && waitErr != nil {
		err = gitError{stderr.String(), waitErr}
	}
	return err
}

// explainGitError says what git said, for people who have not called it.
func explainGitError(ctx context.Context, err error, relay string, s source) error {
	f, isGitErr := errors.AsType[gitError](err)
	if ctx.Err() != nil || !isGitErr {
		return causeOr(ctx, err)
	}
	if ref := s.options["ref"]; ref != "" && (strings.Contains(f.stderr, "couldn't find remote ref") || f.stderr == "") {
		return fmt.Errorf("the repository has no branch, tag or commit %s", ref)
	}
	text := strings.TrimSpace(strings.ReplaceAll(f.stderr, relay, s.String()))
	if text == "" {
		return fmt.Errorf("git: %w", f.err)
	}
	return fmt.Errorf("git: %s", text[strings.LastIndexByte(text, '\n')+1:])
}
