// This file builds the Dockerfiles in testdata/dockerfiles with `cluster image build` and with
// BuildKit, and compares both results with the recorded ones.

package e2e

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/rogpeppe/go-internal/diff"
	"github.com/rogpeppe/go-internal/txtar"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/parity"
	"github.com/cluster/cluster/internal/testhost"
)

var updateDockerfiles = flag.Bool("dockerfiles.update", false, "record BuildKit's results in testdata/dockerfiles")

// TestDockerfiles checks that `cluster image build` gives the results that BuildKit gave.
func TestDockerfiles(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	f := newDockerfileFixture(t)
	w := tempEnv(t)
	config := fmt.Sprintf("client {\n  artifact {\n    proxy = %q\n    proxy_resolves_names = true\n  }\n}\n"+
		"plugin \"docker\" {\n  config { engine = \"built-in\" }\n}\n", f.server.URL)
	check(t, os.WriteFile(filepath.Join(w.dir, "node.hcl"), []byte(config), 0o644))
	check(t, w.launch("node"))
	check(t, w.awaitReady())
	f.forEachCase(t, func(t *testing.T, c *dockerfileCase) {
		ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
		defer cancel()
		image := c.name + ":1"
		build := w.command(ctx, slices.Concat([]string{"image", "build", "-t", image}, c.flags, []string{"."})...)
		if !c.build(t, build, c.header("error")) {
			return
		}
		if _, stderr, err := w.run("image", "save", image, c.archive); err != nil {
			t.Fatalf("save the image: %v\n%s", err, stderr)
		}
		c.compare(t, f.describe(t, c))
	})
}

// TestDockerfilesWithBuildKit checks the recorded results against BuildKit, or updates them.
func TestDockerfilesWithBuildKit(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	f := newDockerfileFixture(t)
	buildctl := startBuildKit(t, f.server.URL)
	f.forEachCase(t, func(t *testing.T, c *dockerfileCase) {
		ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
		defer cancel()
		// BuildKit would take a file for that of the previous case if its name, size and time matched.
		check(t, buildctl(ctx, "prune", "--filter=type==source.local").Run())
		args := []string{"build", "--progress=plain", "--frontend=dockerfile.v0", "--local=context=.", "--local=dockerfile=.",
			"--output=type=docker,name=result:1,compression=uncompressed,dest=" + c.archive}
		if !c.build(t, buildctl(ctx, append(args, buildctlFlags(t, c.flags)...)...), c.header("buildkit-error")) {
			return
		}
		got := f.describe(t, c)
		if !*updateDockerfiles {
			c.compare(t, got)
			return
		}
		c.Files = append(slices.DeleteFunc(c.Files, func(f txtar.File) bool { return f.Name == wantFile }), txtar.File{Name: wantFile, Data: []byte(got)})
		check(t, os.WriteFile(c.path, txtar.Format(c.Archive), 0o644))
	})
}

// dockerfileFixture holds the base images and downloads of all cases.
type dockerfileFixture struct {
	server    *httptest.Server // the registry, and the HTTP proxy that serves http://files.test/
	variables *strings.Replacer
	base      parity.SavedImage
	busybox   []byte
}

func newDockerfileFixture(t *testing.T) *dockerfileFixture {
	if _, err := os.Stat("/usr/share/doc/busybox-static"); err != nil || os.Geteuid() != 0 {
		t.Skip("building images needs root and the packages of .ci/setup")
	}
	dir := t.TempDir()
	pack, err := os.ReadFile("testdata/pack-image.sh")
	check(t, err)
	script, err := os.ReadFile("testdata/dockerfiles/fixture.sh")
	check(t, err)
	runSetupScript(t, dir, string(pack)+string(script))
	mux := http.NewServeMux()
	mux.Handle("/v2/", parity.NewRegistry())
	mux.Handle("files.test/", http.FileServer(http.Dir(filepath.Join(dir, "downloads"))))
	f := &dockerfileFixture{server: httptest.NewServer(mux)}
	t.Cleanup(f.server.Close)
	host := f.server.Listener.Addr().String()
	f.variables = strings.NewReplacer("images.test", host, "GOARCH", runtime.GOARCH)
	archives, err := filepath.Glob(filepath.Join(dir, "*.tar"))
	check(t, err)
	for _, archive := range archives {
		check(t, parity.PushArchive(archive, host+"/"+strings.TrimSuffix(filepath.Base(archive), ".tar")))
	}
	f.base, err = parity.ReadArchive(filepath.Join(dir, "base.tar"))
	check(t, err)
	f.busybox, err = os.ReadFile(filepath.Join(dir, "busybox"))
	check(t, err)
	return f
}

func runSetupScript(t *testing.T, dir, script string) {
	t.Helper()
	// Files get a fixed modification time, so that the results show where it is kept.
	cmd := exec.Command("sh", "-ec", "umask 022\n"+script+"\nfind . -exec touch -h -d @1000000000 {} +")
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOARCH="+runtime.GOARCH)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("run the setup script: %v\n%s", err, out)
	}
}

// The files of a case that are not part of its build context.
const wantFile, setupFile = "want", "setup.sh"

// dockerfileCase is one file in testdata/dockerfiles. The README there describes the format.
type dockerfileCase struct {
	*txtar.Archive
	name, path string
	flags      []string
	context    string // a directory
	archive    string // where the built image is saved
}

func (f *dockerfileFixture) forEachCase(t *testing.T, run func(*testing.T, *dockerfileCase)) {
	paths, err := filepath.Glob("testdata/dockerfiles/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found no cases: %v", err)
	}
	for _, path := range paths {
		c := &dockerfileCase{name: strings.TrimSuffix(filepath.Base(path), ".txt"), path: path}
		t.Run(c.name, func(t *testing.T) {
			c.Archive, err = txtar.ParseFile(path)
			check(t, err)
			c.context, c.archive = t.TempDir(), filepath.Join(t.TempDir(), "image.tar")
			c.flags = strings.Fields(f.variables.Replace(c.header("flags")))
			for _, file := range c.Files {
				if name := filepath.Join(c.context, file.Name); file.Name != wantFile && file.Name != setupFile {
					check(t, os.MkdirAll(filepath.Dir(name), 0o755))
					check(t, os.WriteFile(name, []byte(f.variables.Replace(string(file.Data))), 0o644))
				}
			}
			runSetupScript(t, c.context, "chmod -R u=rwX,go=rX .\n"+string(c.file(setupFile)))
			run(t, c)
		})
	}
}

// header returns the values of the lines "KEY: VALUE" before the first file, joined by spaces.
func (c *dockerfileCase) header(key string) string {
	var values []string
	for line := range strings.Lines(string(c.Comment)) {
		if value, ok := strings.CutPrefix(line, key+":"); ok {
			values = append(values, strings.TrimSpace(value))
		}
	}
	return strings.Join(values, " ")
}

func (c *dockerfileCase) file(name string) []byte {
	for _, file := range c.Files {
		if file.Name == name {
			return file.Data
		}
	}
	return nil
}

// build runs a builder and reports whether it made an image. If wantError is not "", the builder
// must exit with status 1, and print a match of that regular expression.
func (c *dockerfileCase) build(t *testing.T, cmd *exec.Cmd, wantError string) bool {
	t.Helper()
	cmd.Dir, cmd.Env = c.context, append(cmd.Environ(), strings.Fields(c.header("env"))...)
	out, err := cmd.CombinedOutput()
	switch {
	case wantError == "" && err != nil:
		t.Fatalf("the build failed: %v\n%s", err, out)
	case wantError != "" && (cmd.ProcessState.ExitCode() != 1 || !regexp.MustCompile(wantError).Match(out)):
		t.Fatalf("the build ended with %v, want exit status 1 and an error that matches %q:\n%s", cmd.ProcessState, wantError, out)
	}
	return err == nil
}

func (c *dockerfileCase) compare(t *testing.T, got string) {
	t.Helper()
	if changes := diff.Diff("recorded", c.file(wantFile), "built", []byte(got)); changes != nil {
		t.Errorf("the image differs from the one in %s:\n%s", c.path, changes)
	}
}

// describe returns the text of a case's "want" file for the image that was built.
func (f *dockerfileFixture) describe(t *testing.T, c *dockerfileCase) string {
	known := map[string][]byte{"busybox": f.busybox}
	entries, err := os.ReadDir(c.context)
	check(t, err)
	for _, entry := range entries {
		if entry.Type().IsRegular() {
			known[entry.Name()], err = os.ReadFile(filepath.Join(c.context, entry.Name()))
			check(t, err)
		}
	}
	image, err := parity.ReadArchive(c.archive)
	check(t, err)
	var base parity.SavedImage
	if image.Has("/bin/sh") { // otherwise it was built from scratch
		base = f.base
	}
	return strings.ReplaceAll(image.Describe(base, known), runtime.GOARCH, "GOARCH")
}

// startBuildKit compiles and starts BuildKit, and returns a function that makes buildctl commands.
func startBuildKit(t *testing.T, server string) func(context.Context, ...string) *exec.Cmd {
	w := tempEnv(t)
	bin := os.Getenv("BUILDKIT_BIN")
	if bin == "" {
		bin = w.dir
		compile := exec.Command("go", "build", "-ldflags=-s -w", "-o", bin, "tool")
		compile.Dir = "buildkit"
		if out, err := compile.CombinedOutput(); err != nil {
			t.Fatalf("compile BuildKit: %v\n%s", err, out)
		}
	}
	address, configPath := "unix://"+filepath.Join(w.dir, "buildkit.sock"), filepath.Join(w.dir, "buildkitd.toml")
	config := fmt.Sprintf(`root = "%[1]s/buildkit"
insecure-entitlements = ["network.host"]
otel.socketPath = "%[1]s/otel.sock"
cdi.disabled = true
worker.containerd.enabled = false
worker.oci = { enabled = true, snapshotter = "overlayfs", networkMode = "host", gc = false, defaultCgroupParent = %[2]q }
`, w.dir, "/"+filepath.Base(w.dir))
	check(t, os.WriteFile(configPath, []byte(config), 0o644))
	output, err := os.Create(w.logPath("buildkitd"))
	check(t, err)
	defer output.Close()
	daemon := exec.Command(filepath.Join(bin, "buildkitd"), "--config", configPath, "--addr", address)
	daemon.Env = append(slices.Clone(w.env), "HTTP_PROXY="+server, "HTTPS_PROXY="+server, "NO_PROXY=127.0.0.1")
	daemon.Stdout, daemon.Stderr = output, output
	check(t, daemon.Start())
	t.Cleanup(func() {
		_ = daemon.Process.Signal(syscall.SIGKILL) // it may have failed to start
		_ = daemon.Wait()                          // reports the kill
		fleet.Unmount(w.dir)
		removeBuildKitCgroups(filepath.Base(w.dir))
	})
	buildctl := func(ctx context.Context, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, filepath.Join(bin, "buildctl"), append([]string{"--addr", address}, args...)...)
		cmd.Env = slices.Clone(w.env)
		return cmd
	}
	check(t, w.wait("BuildKit", func() bool { return buildctl(t.Context(), "debug", "workers").Run() == nil }))
	return buildctl
}

// removeBuildKitCgroups removes the empty cgroups that runc leaves, with cgroup v1 or v2.
func removeBuildKitCgroups(parent string) {
	for _, pattern := range []string{"*/%s/buildkit", "*/%s", "%s/buildkit", "%s"} {
		groups, _ := filepath.Glob("/sys/fs/cgroup/" + fmt.Sprintf(pattern, parent))
		for _, group := range groups {
			_ = syscall.Rmdir(group)
		}
	}
}

// buildctlFlags translates flags of `cluster image build`, each in the form -NAME or -NAME=VALUE.
func buildctlFlags(t *testing.T, flags []string) (args []string) {
	var hosts []string
	for _, written := range flags {
		switch name, value, _ := strings.Cut(written[1:], "="); name {
		case "target", "platform":
			args = append(args, "--opt="+name+"="+value)
		case "build-arg", "label":
			args = append(args, "--opt="+name+":"+value)
		case "f":
			args = append(args, "--opt=filename="+value)
		case "secret", "no-cache":
			args = append(args, "-"+written)
		case "pull":
			args = append(args, "--opt=image-resolve-mode=pull")
		case "network":
			args = append(args, "--opt=force-network-mode="+value, "--allow=network.host")
		case "add-host":
			hosts = append(hosts, strings.Replace(value, ":", "=", 1))
		case "build-context":
			context, source, _ := strings.Cut(value, "=")
			if !strings.HasPrefix(source, "docker-image://") {
				args, source = append(args, "--local="+source+"="+source), "local:"+source
			}
			args = append(args, "--opt=context:"+context+"="+source)
		default:
			t.Fatalf("flag %s has no translation for buildctl", written)
		}
	}
	if hosts != nil {
		args = append(args, "--opt=add-hosts="+strings.Join(hosts, ","))
	}
	return args
}
