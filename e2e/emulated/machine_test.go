package emulated

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// step is a command that the guest runs. init has the same type.
type step struct {
	Name    string
	Command []string
	Env     []string
	Group   string // its cgroup, like that of a systemd unit

	modules []string // extra kernel modules
}

// kernel is an installed or unpacked Debian kernel.
type kernel struct {
	image   string
	modules string // the modules directory
}

const emulator = "qemu-system-x86_64"

// installHint installs the required Debian packages.
const installHint = "apt-get install qemu-system-x86 e2fsprogs linux-image-cloud-amd64"

// findKernel returns the newest kernel under CLUSTER_KERNEL, a package that was unpacked with
// dpkg-deb -x, or else the newest installed one.
func findKernel(t *testing.T) kernel {
	t.Helper()
	if runtime.GOARCH != "amd64" {
		t.Skip("optional: machines with amd64 alone are emulated")
	}
	for _, program := range []string{emulator, "mkfs.ext4"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("there is no %s: %s", program, installHint)
		}
	}
	root := os.Getenv("CLUSTER_KERNEL")
	images, _ := filepath.Glob(root + "/boot/vmlinuz-*")
	slices.Sort(images)
	for _, image := range slices.Backward(images) {
		modules := root + "/lib/modules/" + strings.TrimPrefix(filepath.Base(image), "vmlinuz-")
		if _, err := os.Stat(modules); err == nil {
			return kernel{image, modules}
		}
	}
	t.Skipf("there is no kernel in %s/boot: %s; or unpack that package with dpkg-deb -x, and have CLUSTER_KERNEL name the folder", root, installHint)
	return kernel{}
}

// modules are loaded in this order. A module without a file is assumed to be built in.
var modules = strings.Fields(`virtio_ring virtio virtio_pci_legacy_dev virtio_pci_modern_dev virtio_pci virtio_blk crc16 crc32c_generic libcrc32c mbcache jbd2 ext4 overlay loop
	veth llc stp bridge nfnetlink nf_tables nf_defrag_ipv4 nf_defrag_ipv6 nf_conntrack nf_nat nft_chain_nat nft_nat nft_ct nft_masq nft_fib nft_fib_ipv4 nft_fib_ipv6 nft_fib_inet
	inet_diag tcp_diag nf_reject_ipv4 nf_reject_ipv6 nft_reject nft_reject_inet nft_numgen`)

// writeInitramfs writes an initramfs with init, the step and the kernel modules.
func (k kernel) writeInitramfs(t *testing.T, init string, s step, to string) {
	t.Helper()
	found := map[string]string{}
	err := filepath.WalkDir(k.modules, func(path string, entry fs.DirEntry, err error) error {
		if name, _, module := strings.Cut(filepath.Base(path), ".ko"); module && err == nil {
			found[name] = path
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	var archive bytes.Buffer
	add := func(name string, mode int, content []byte) {
		pad := func() { archive.Write(make([]byte, -archive.Len()&3)) }
		fmt.Fprintf(&archive, "070701%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%s\x00", 0, mode, 0, 0, 1, 0, len(content), 0, 0, 0, 0, len(name)+1, 0, name)
		pad()
		archive.Write(content)
		pad()
	}
	read := func(path string) []byte {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return content
	}
	add("init", 0o100755, read(init))
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	add("step.json", 0o100644, text)
	add("modules", 0o40755, nil)
	for i, name := range slices.Concat(modules, s.modules) {
		if path := found[name]; path != "" {
			add(fmt.Sprintf("modules/%02d-%s", i, filepath.Base(path)), 0o100644, read(path))
		}
	}
	add("TRAILER!!!", 0, nil)
	if err := os.WriteFile(to, archive.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
}

// copyWithLibraries copies the host's programs and their shared libraries into dir.
func copyWithLibraries(t *testing.T, dir string, programs ...string) {
	t.Helper()
	for _, name := range programs {
		path, err := exec.LookPath(name)
		if err != nil {
			t.Fatal(err)
		}
		copyFile(t, path, filepath.Join(dir, "bin", name), 0o755)
		libraries, err := exec.Command("ldd", path).Output()
		if err != nil {
			continue // statically linked
		}
		for _, word := range strings.Fields(string(libraries)) {
			if strings.HasPrefix(word, "/") {
				copyFile(t, word, filepath.Join(dir, word), 0o755)
			}
		}
	}
}

func copyFile(t *testing.T, from, to string, mode fs.FileMode) {
	t.Helper()
	content, err := os.ReadFile(from)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(to), 0o755)
	}
	if err == nil {
		err = os.WriteFile(to, content, mode)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// machine holds what is needed to boot a guest.
type machine struct {
	kernel kernel
	init   string // path of the init binary
	disk   string // disk image, which guests do not modify
}

// newMachine creates a disk image from a directory.
func newMachine(t *testing.T, k kernel, init, dir string) machine {
	t.Helper()
	disk := filepath.Join(t.TempDir(), "disk")
	if out, err := exec.Command("mkfs.ext4", "-q", "-E", "root_owner=0:0", "-d", dir, disk, "2G").CombinedOutput(); err != nil {
		t.Fatalf("make a disk: %v\n%s", err, out)
	}
	return machine{k, init, disk}
}

// run boots a guest for the step and returns its output, which it also copies to live.
func (m machine) run(t *testing.T, s step, limit time.Duration, live io.Writer) string {
	t.Helper()
	dir := t.TempDir()
	first, console := filepath.Join(dir, "first"), filepath.Join(dir, "kernel")
	m.kernel.writeInitramfs(t, m.init, s, first)
	// On a busy host the guest miscalibrates an emulated TSC, and minutes would become hours.
	accelerator, clock := "tcg,thread=multi", "tsc=unstable"
	if *kvm {
		accelerator, clock = "kvm", ""
	}
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, emulator,
		"-accel", accelerator, "-smp", "2", "-m", "1536", "-nic", "none", "-display", "none", "-monitor", "none", "-no-reboot",
		"-serial", "file:"+console, "-serial", "stdio", "-drive", "file="+m.disk+",format=raw,if=virtio,cache=unsafe,snapshot=on",
		"-kernel", m.kernel.image, "-initrd", first, "-append", "console=ttyS0 quiet panic=-1 mitigations=off no_timer_check rcupdate.rcu_expedited=1 "+clock)
	cmd.Env = append(os.Environ(), "TMPDIR="+dir) // for the disk's temporary overlay
	var out bytes.Buffer
	cmd.Stdout = io.MultiWriter(&out, live)
	cmd.Stderr = cmd.Stdout // the same writer, so that writes are serialized
	err := cmd.Run()
	wrote := strings.ReplaceAll(out.String(), "\r\n", "\n")
	if err != nil || !strings.HasSuffix(wrote, "s\n") {
		log, _ := os.ReadFile(console)
		t.Errorf("the machine ended with %v after at most %v; its kernel said:\n%s", err, limit, log[max(0, len(log)-8000):])
	}
	return wrote
}
