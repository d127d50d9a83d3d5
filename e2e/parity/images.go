package parity

import (
	"archive/tar"
	"bytes"
	"debug/elf"
	"io"
	"log"
	"maps"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// image describes a test image.
type image struct {
	layers []layer // lowest first
	config v1.Config
}

type layer []entry

// entry is a file in a layer.
type entry struct {
	tar.Header
	content string
}

func file(name, content string) entry {
	return entry{tar.Header{Name: name, Mode: 0o644, Typeflag: tar.TypeReg}, content}
}
func program(name, content string) entry {
	return entry{tar.Header{Name: name, Mode: 0o755, Typeflag: tar.TypeReg}, content}
}
func directory(name string) entry {
	return entry{tar.Header{Name: name + "/", Mode: 0o755, Typeflag: tar.TypeDir}, ""}
}
func link(name, to string) entry {
	return entry{tar.Header{Name: name, Mode: 0o777, Linkname: to, Typeflag: tar.TypeSymlink}, ""}
}
func hardLink(name, of string) entry {
	return entry{tar.Header{Name: name, Mode: 0o644, Linkname: of, Typeflag: tar.TypeLink}, ""}
}

func (e entry) ownedBy(uid, gid int) entry    { e.Uid, e.Gid = uid, gid; return e }
func (e entry) withMode(mode int64) entry     { e.Mode = mode; return e }
func (e entry) modifiedAt(second int64) entry { e.ModTime = time.Unix(second, 0); return e }
func (e entry) withXattr(name, v string) entry {
	e.PAXRecords = map[string]string{"SCHILY.xattr." + name: v}
	return e
}

// images returns the test images by name, given the contents of the probe and of BusyBox.
func images(probeBinary, shell string) map[string]image {
	probe := layer{program("probe", probeBinary)}
	sh := layer{directory("bin"), program("bin/busybox", shell), directory("tmp").withMode(0o1777), directory("root").withMode(0o700), directory("var"), directory("var/tmp").withMode(0o1777)}
	for _, applet := range strings.Fields("sh cat echo ls sleep id env pwd kill true false mkdir touch chmod stat head printf test hostname grep rm mv cp wc chown mknod") {
		sh = append(sh, link("bin/"+applet, "busybox"))
	}
	users := layer{directory("etc"), directory("home"), directory("home/app").ownedBy(1000, 1001), directory("tmp").withMode(0o1777),
		file("etc/passwd", "root:x:0:0:root:/root:/bin/sh\ndaemon:x:1:1::/:/bin/false\napp:x:1000:1001:An App:/home/app:/bin/sh\n2000:x:3000:3001::/numbered:/bin/sh\n"),
		file("etc/group", "root:x:0:\ndaemon:x:1:\nstaff:x:50:root,app\napp:x:1001:\naudio:x:29:app,other\n")}
	see := []string{"/probe"}
	capability := "\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" // cap_net_bind_service=ep
	return map[string]image{
		"bare":      {[]layer{probe}, v1.Config{Entrypoint: see}},
		"plain":     {[]layer{sh, users, probe}, v1.Config{Entrypoint: see, Env: []string{"PATH=/usr/bin:/bin:/"}}},
		"shell":     {[]layer{sh, users, probe}, v1.Config{Cmd: []string{"/bin/sh", "-c", `echo "args: $0 $*"; exec /probe see`}, Env: []string{"PATH=/bin"}, WorkingDir: "/home/app"}},
		"named":     {[]layer{users, probe}, v1.Config{Entrypoint: see, User: "app", WorkingDir: "/home/app"}},
		"numbered":  {[]layer{users, probe}, v1.Config{Entrypoint: see, User: "1000"}},
		"nobody":    {[]layer{users, probe}, v1.Config{Entrypoint: see, User: "4321"}},
		"grouped":   {[]layer{users, probe}, v1.Config{Entrypoint: see, User: "app:staff"}},
		"pair":      {[]layer{probe}, v1.Config{Entrypoint: see, User: "1234:5678"}},
		"strange":   {[]layer{users, probe}, v1.Config{Entrypoint: see, User: "2000"}}, // a user name that consists of digits
		"stranger":  {[]layer{users, probe}, v1.Config{Entrypoint: see, User: "somebody"}},
		"elsewhere": {[]layer{users, probe}, v1.Config{Entrypoint: []string{"../../probe"}, Cmd: []string{"see"}, User: "app", WorkingDir: "/srv/not-there"}},
		"words": {[]layer{probe}, v1.Config{Entrypoint: see, Env: []string{`QUOTES="a b" 'c'`, "EQUALS=a=b==c", "EMPTY=", "TWICE=first", "SPACES=  x  ", "LINES=a\nb", "UNICODE=grüß dich",
			"HOME=/from/the/image", "TERM=dumb", "DOLLAR=$PATH ${X}", "lower.case-name=1"}}},
		"stops":           {[]layer{probe}, v1.Config{Entrypoint: []string{"/probe", "serve"}, StopSignal: "SIGQUIT"}},
		"stops-by-number": {[]layer{probe}, v1.Config{Entrypoint: []string{"/probe", "serve"}, StopSignal: "2"}},
		"keeps": {[]layer{users, probe, {directory("data").ownedBy(1000, 50).withMode(0o750).modifiedAt(1e9), file("data/kept", "of the image").ownedBy(1000, 50).withMode(0o600).modifiedAt(1e9), directory("data/inner").withMode(0o2775).modifiedAt(1e9), link("data/way", "/data/kept"),
			directory("empty").ownedBy(1000, 50).withMode(0o700)}}, v1.Config{Entrypoint: see, User: "app", Volumes: map[string]struct{}{"/data": {}, "/empty": {}, "/made/for/it": {}}}},
		"files": {[]layer{probe,
			{directory("f").modifiedAt(1e9), directory("f/opaque").modifiedAt(1e9), file("f/opaque/old", "old"), directory("f/gone"), file("f/gone/file", "x"), file("f/removed", "x"), file("f/changed", "one").modifiedAt(1e9), file("f/folder-later", "x"), directory("f/file-later"), file("f/file-later/x", "x"),
				file("f/hard", "hard").modifiedAt(1e9), hardLink("f/harder", "f/hard"), program("f/setuid", "s").withMode(0o4755).modifiedAt(1e9), program("f/setgid", "s").withMode(0o2755).ownedBy(0, 50).modifiedAt(1e9), program("f/able", "c").withXattr("security.capability", capability).modifiedAt(1e9),
				file("f/noted", "n").withXattr("user.note", "text").modifiedAt(1e9), directory("f/sticky").withMode(0o1777).modifiedAt(1e9), file("f/closed", "").withMode(0).modifiedAt(1e9), file("f/owned", "o").ownedBy(123456, 654321).modifiedAt(1e9), file("f/grüße und leer", "u").modifiedAt(1e9),
				file("f/"+strings.Repeat("long/", 30)+"file", "l").modifiedAt(1e9), link("f/dangling", "nowhere").modifiedAt(1e9), link("f/absolute", "/f/hard").modifiedAt(1e9),
				{tar.Header{Name: "f/pipe", Mode: 0o640, Typeflag: tar.TypeFifo, ModTime: time.Unix(1e9, 0)}, ""}},
			{directory("f").modifiedAt(1e9), file("f/opaque/.wh..wh..opq", ""), file("f/opaque/new", "new").modifiedAt(1e9), file("f/.wh.gone", ""), file("f/.wh.removed", ""), file("f/changed", "two").modifiedAt(1e9), file("f/.wh.folder-later", ""), directory("f/folder-later").modifiedAt(1e9), file("f/.wh.file-later", ""), file("f/file-later", "y").modifiedAt(1e9)},
			{directory("f").modifiedAt(1e9), directory("f/gone").modifiedAt(1e9), file("f/gone/again", "a").modifiedAt(1e9), directory("f/opaque").modifiedAt(1e9)},
		}, v1.Config{Entrypoint: []string{"/probe", "list", "/f"}}},
		"unusual": {[]layer{sh,
			{directory("opaque"), file("opaque/old", ""), directory("tree"), file("tree/file", ""), directory("data"), directory("data/old"), file("data/old/file", "")},
			{directory("opaque"), file("opaque/.wh..wh..opq", ""), file("opaque/new", ""), directory("marked").withXattr("trusted.overlay.impure", "y"),
				{tar.Header{Name: "null", Mode: 0o666, Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 3}, ""}, hardLink("void", "null")},
		}, v1.Config{Env: []string{"PATH=/bin"}, Volumes: map[string]struct{}{"/data": {}, "relative": {}}}},
		"apple": {[]layer{sh, {file("file", "text").withXattr("com.apple.provenance", "abc")}}, v1.Config{Env: []string{"PATH=/bin"}}},
		"links": {[]layer{{directory("etc"), directory("usr/bin"), link("bin", "usr/bin"), program("usr/bin/probe", probeBinary), link("etc/resolv.conf", "../run/resolv.conf"), link("etc/hostname", "/run/hostname"), directory("run"), link("var", "usr"), link("tmp", "/run")}},
			v1.Config{Entrypoint: []string{"probe"}, Env: []string{"PATH=/bin"}}},
		"labelled": {[]layer{probe}, v1.Config{Entrypoint: []string{"/probe", "serve"}, Labels: map[string]string{"a": "b"}, ExposedPorts: map[string]struct{}{"80/tcp": {}, "53/udp": {}},
			Healthcheck: &v1.HealthConfig{Test: []string{"CMD", "/probe", "exit", "0"}, Interval: time.Second}}},
		"old": {[]layer{{directory(".").withMode(0o700).modifiedAt(1e9), program("./probe", probeBinary), directory("./proc").withMode(0o555), directory("./sys").withMode(0o555), directory("./dev"), file("./dev/null", "no device"), file("./dev/own", "x"), file("./.dockerenv", "")}},
			v1.Config{Entrypoint: []string{"./probe"}}},
		"broken": {[]layer{sh, probe, {file("plain-text", "echo hello\n"), program("no-first-line", "echo hello from a script\n"), program("lost", "#!/no/such/interpreter\n"), program("script", "#!/bin/sh -e\necho \"$0 $*\"\nfalse\necho never\n"), directory("a-folder"), program("closed", "#!/bin/sh\n").withMode(0o700)}},
			v1.Config{Env: []string{"PATH=/bin:/"}}},
	}
}

// publish pushes all images to a registry on loopback, and returns its address.
func publish(t testing.TB, all map[string]image) string {
	t.Helper()
	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(server.Close)
	host := strings.TrimPrefix(server.URL, "http://")
	for _, called := range slices.Sorted(maps.Keys(all)) {
		if err := all[called].push(host + "/" + called + ":1"); err != nil {
			t.Fatalf("push image %s: %v", called, err)
		}
	}
	return host
}

func (i image) push(to string) error {
	out := empty.Image
	for _, l := range i.layers {
		packed, err := l.pack()
		if err == nil {
			out, err = mutate.AppendLayers(out, packed)
		}
		if err != nil {
			return err
		}
	}
	about, err := out.ConfigFile()
	if err != nil {
		return err
	}
	about = about.DeepCopy()
	about.OS, about.Architecture, about.Config = "linux", runtime.GOARCH, i.config
	if out, err = mutate.ConfigFile(out, about); err != nil {
		return err
	}
	ref, err := name.ParseReference(to)
	if err != nil {
		return err
	}
	return remote.Write(ref, out)
}

func (l layer) pack() (v1.Layer, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, e := range l {
		e.Size = int64(len(e.content))
		if err := w.WriteHeader(&e.Header); err != nil {
			return nil, err
		}
		if _, err := io.WriteString(w, e.content); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil })
}

// programs returns the contents of the two binaries in the images.
func programs(t testing.TB) (probe, shell string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "probe")
	build := exec.Command("go", "build", "-ldflags", "-s -w", "-o", path, "./parity/probe")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the probe: %v\n%s", err, out)
	}
	busybox, err := exec.LookPath("busybox")
	if err != nil || isDynamicallyLinked(busybox) {
		t.Skip("needs a static busybox as the images' shell: on Debian, run `apt-get install busybox-static`")
	}
	var texts [2]string
	for i, file := range []string{path, busybox} {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		texts[i] = string(content)
	}
	return texts[0], texts[1]
}

func isDynamicallyLinked(path string) bool {
	file, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	return slices.ContainsFunc(file.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP })
}
