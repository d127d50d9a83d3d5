// This file enforces the architecture: import rules, pure packages, goroutine ownership and layout.

package cluster_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/zip"
)

const module = "github.com/cluster/cluster"

// allowedImports lists the packages of this module that each package may import, besides the domain
// types in cluster. "*" allows all. An unlisted package may import none.
var allowedImports = map[string][]string{
	"agent":                        {"*"},
	"agent/certificate":            {"cluster/figure", "cluster/route"},
	"agent/config":                 {"agent/archive", "jobspec", "driver", "driver/docker", "driver/jail", "driver/rawexec"},
	"agent/artifact":               {"server/api", "agent/bucket", "internal/files/fstree", "driver/container"},
	"agent/archive":                {"agent/bucket", "agent/volume", "agent/bucket/buckettest"}, // the last in tests only
	"agent/bucket":                 {"agent/bucket/buckettest"},                                 // tests only
	"agent/dns":                    {"agent/internal/netaliases"},
	"agent/network":                {"agent/internal/firewall", "agent/internal/netwatch", "driver/container"},
	"agent/volume":                 {"internal/files/filetree", "internal/files/fstree", "internal/files/treecopy"},
	"internal/files/treecopy":      {"internal/files/fstree"},
	"agent/template":               {"jobspec/template"},
	"agent/work":                   {"agent/internal/neighbor", "internal/container/containerops", "internal/container/attach", "internal/files/filetree", "internal/execstream", "internal/policy/hostaccess", "driver", "driver/logindex", "internal/files/fstree", "internal/files/treecopy", "jobspec/template", "agent/artifact", "agent/history", "agent/volume", "agent/network"},
	"agent/gossip":                 {"agent/gossip/gossiptest"}, // tests only
	"agent/gateway":                {"agent/internal/passthrough"},
	"agent/ingress":                {"agent/internal/passthrough", "cluster/figure", "cluster/route"},
	"agent/floating":               {"agent/internal/neighbor", "e2e/lan"},                            // e2e/lan for tests only
	"agent/tunnel":                 {"agent/internal/firewall", "agent/internal/netwatch", "e2e/lan"}, // the last in tests only
	"cmd/cluster":                  {"cmd"},
	"cmd":                          {"internal/project/jobfiles", "server/internal/projects/imageupdate", "internal/storage/sharestatus", "internal/project/composefile", "internal/project/deploy", "internal/project/kube", "internal/project/kube/kubedeploy", "internal/project/kube/manifest", "internal/files/filetree", "internal/project", "internal/project/projectdir", "internal/text/logmerge", "internal/build/buildcontext", "internal/build/buildjob", "internal/build/buildsession", "internal/build/dockerfile", "cmd/internal/commands/varcmd/dotenv", "cmd/internal/project/imagebuild", "cmd/internal/commands/doctorcmd/doctorchecks", "cmd/internal/output/termfmt", "examples", "server/pki", "jobspec/compose", "agent", "cluster/route", "agent/ingress", "agent/archive", "agent/volume", "agent/bucket/buckettest", "agent/config", "agent/gateway", "agent/tunnel", "driver", "driver/docker", "driver/image", "jobspec", "server/acl", "server/api", "server/backup", "server/link", "scheduler"},
	"agent/supervise":              {"internal/container/apparmor", "driver/container", "driver/logindex"},
	"driver":                       {"driver/logindex"},
	"driver/container":             {"internal/container/apparmor", "internal/files/fstree", "internal/files/treecopy"},
	"driver/docker":                {"internal/container/containerops", "internal/container/attach", "internal/files/filetree", "internal/files/fstree", "internal/files/treecopy", "driver", "driver/container", "driver/image", "driver/internal/cause"},
	"driver/image":                 {"driver", "driver/internal/cause"},
	"driver/builtin":               {"internal/container/containerops", "internal/container/attach", "internal/files/filetree", "internal/container/apparmor", "driver", "driver/container", "driver/docker", "driver/image", "driver/rawexec"},
	"driver/drivertest":            {"driver", "driver/container", "driver/rawexec"},
	"driver/rawexec":               {"driver", "driver/container"},
	"driver/jail":                  {"driver", "driver/container", "driver/rawexec"},
	"driver/wait":                  {"driver"},
	"server/acl":                   {"jobspec", "server/api", "server/state"},
	"server/vars":                  {"server/state"},
	"server/signin":                {"server/signin/signintest"}, // tests only
	"server/backup":                {"server/pki"},
	"cluster":                      {"cluster/storytest"},                               // tests only
	"cluster/route":                {"jobspec", "cluster/storytest"},                    // tests only
	"scheduler":                    {"internal/policy/hostaccess", "cluster/storytest"}, // tests only
	"scheduler/scaling":            {"jobspec", "cluster/storytest"},                    // tests only
	"server":                       {"server/internal/routes", "server/internal/standbyimages", "server/internal/projects", "server/internal/storage/replicas", "server/internal/storage/volumes", "cluster/figure", "scheduler", "server/acl", "server/api", "server/backup", "server/state", "server/pki", "server/link", "server/planner", "server/vars", "server/internal/storage/backups", "server/internal/notify", "server/internal/problems"},
	"server/api":                   {"internal/execstream"},
	"server/link":                  {"server/internal/throttle", "server/pki"},
	"server/planner":               {"internal/project", "internal/build/buildjob", "scheduler", "scheduler/scaling", "server/state"},
	"internal/storage/sharestatus": {"server/api"},
	"server/ui":                    {"server/internal/projects/imageupdate", "internal/text/logmerge", "internal/storage/sharestatus", "cluster/route", "jobspec", "server/api", "server/link"},
	"server/web":                   {"server/internal/routes", "server/internal/projects", "internal/project/deploy", "internal/project/kube", "internal/project/kube/kubedeploy", "internal/project", "server/internal/storage/shares", "server/internal/storage/replicas", "server/internal/storage/backups", "server/internal/storage/volumes", "internal/policy/hostaccess", "internal/build/buildjob", "server/internal/throttle", "server/internal/certrecords", "server/internal/diagnosis", "server/internal/notify", "server/internal/problems", "jobspec/template", "cluster/figure", "cluster/route", "server", "server/acl", "server/backup", "server/signin", "server/signin/signintest", "scheduler", "jobspec", "server/api", "server/state", "server/pki", "server/link", "server/vars"},
	"e2e":                          {"server/api", "server/backup", "server/signin/signintest", "jobspec", "e2e/lan", "e2e/fleet", "e2e/load", "e2e/parity", "e2e/internal/testreport", "e2e/internal/tutorial"},
	"e2e/bench":                    {"server/api"},
	"e2e/parity":                   {"server/api"},
	"e2e/bench/failover":           {"server/api", "e2e/lan", "e2e/fleet", "e2e/load"},
	"e2e/bench/scale":              {"server/api", "server/link", "server/pki", "e2e/fleet"},
	"e2e/fleet":                    {"server/api", "e2e/lan", "internal/testhost/netlinktest"},
	"e2e/load":                     {"e2e/fleet"},

	"agent/internal/firewall": {"e2e/lan"}, // tests only

	// Pure, unlike the rest of cmd.
	"cmd/internal/commands/doctorcmd/doctorchecks": {"internal/policy/hostaccess", "cmd/internal/output/termfmt", "server/api"},

	// The problem list and notifications.
	"server/internal/certrecords": {"cluster/route", "server/state"},
	"server/internal/diagnosis":   {"server/state"},
	"server/internal/problems":    {"server/internal/routes", "server/internal/projects", "server/internal/storage/shares", "server/internal/storage/replicas", "server/internal/storage/backups", "server/internal/storage/volumes", "internal/build/buildjob", "server/api", "server/state", "server/internal/certrecords", "server/internal/diagnosis"},
	"server/internal/notify":      {"server/api", "server/planner", "server/state", "server/internal/problems"},

	"server/internal/storage/backups":  {"server/api", "server/state"},
	"server/internal/storage/replicas": {"server/internal/storage/backups", "scheduler", "server/state"},
	"server/internal/storage/shares":   {"server/internal/storage/backups", "server/internal/storage/replicas", "scheduler", "server/api", "server/state"},
	"server/internal/storage/volumes":  {"server/internal/storage/shares", "server/internal/storage/replicas", "server/planner", "server/internal/storage/backups", "internal/project/colocate", "server/api", "scheduler", "server/state"},

	"server/internal/standbyimages": {"scheduler", "server/api", "server/planner", "server/state", "server/internal/storage/replicas"}, // the last in tests only

	// Image builds: what the CLI, the servers and the nodes share.
	"cmd/internal/project/imagebuild": {"internal/project/composefile", "internal/project", "cmd/internal/output/termfmt", "driver/image", "jobspec/compose", "internal/build/buildcontext", "internal/build/buildsession", "internal/build/dockerfile", "server/api"},
	"internal/container/attach":       {"driver"},
	"internal/container/containerops": {"driver"},
	"internal/build/buildcontext":     {"internal/files/fstree"},
	"internal/build/buildsession":     {"internal/build/buildcontext", "internal/build/dockerfile", "driver/image"},

	// The deployment engine and its Compose translator. See also TestEngineDependsOnNoFrontEnd.
	"internal/project/colocate":    {"server/api"},
	"internal/files/filetree":      {"driver/image"}, // tests only
	"internal/project/projectdir":  {"internal/files/filetree", "internal/project"},
	"jobspec/compose":              {"internal/project", "jobspec"},                                                             // the last in tests only
	"internal/project/composefile": {"internal/project", "internal/project/projectdir", "jobspec/compose", "cluster/storytest"}, // likewise
	"internal/project/deploy": {"internal/files/treecopy", "internal/text/bytesize", "internal/project/colocate", "internal/files/filetree", "internal/project", "internal/project/projectdir",
		"internal/timeutil", "jobspec", "server/api", "internal/project/composefile", "jobspec/compose"}, // the last two in tests only

	// Kubernetes manifests.
	"internal/project/kube":            {"internal/project/kube/manifest", "internal/project", "jobspec", "cluster/storytest"}, // the last two in tests only
	"internal/project/kube/kubedeploy": {"internal/project/deploy", "internal/project/kube", "internal/project/kube/manifest", "internal/project", "server/api"},

	// The routes that projects declare.
	"server/internal/routes": {"cluster/route", "internal/project/kube", "internal/project/kube/kubedeploy", "internal/project", "server/api", "server/state", "server/vars"},

	// Projects that the cluster deploys itself.
	"internal/project/jobfiles":            {"internal/project", "internal/project/projectdir", "internal/text/sops", "jobspec"},
	"server/internal/projects/imageupdate": {"server/api"},
	"server/internal/projects":             {"server/internal/diagnosis", "cluster/route", "internal/policy/hostaccess", "server/internal/projects/imageupdate", "internal/project/kube", "internal/project", "internal/project/syncjob", "internal/build/buildjob", "jobspec", "server/acl", "server/api", "server/state", "server/vars"},

	// Test support.
	"e2e/emulated":                {"e2e/internal/testreport", "e2e/internal/vm"},
	"e2e/hosts":                   {"e2e/internal/tutorial", "e2e/internal/vm", "e2e/fleet", "e2e/lan", "server/api"},
	"e2e/internal/vm":             {"e2e/lan"},
	"e2e/internal/cmd/testreport": {"e2e/internal/testreport"},
	"agent/bucket/buckettest":     {"agent/bucket"},

	// Generators of reference pages.
	"jobspec/reference":      {"jobspec/reference/manual"},
	"agent/config/reference": {"agent/config", "driver/docker", "driver/jail", "driver/rawexec", "jobspec/reference/manual"},
}

// leafPackages are small helpers that every package may import.
var leafPackages = []string{
	"internal/storage/arbiter", "internal/files/atomicfile", "internal/text/bytesize", "internal/policy/containerpolicy", "internal/hosthealth", "internal/files/diskio", "internal/text/hclblock",
	"internal/policy/labelselector", "internal/text/lazy", "internal/policy/netrule", "internal/storage/replicastatus", "internal/text/routeurl", "internal/storage/sharespec", "internal/text/sops", "internal/project/syncjob", "internal/timeutil", "internal/container/userdb",
}

// libraryUsers lists the packages that may import each third-party library. "" is the root package.
var libraryUsers = map[string][]string{
	"filippo.io/age":                       {"agent/archive", "agent/internal/storage/autobackup", "cmd"}, // the last two in tests only
	"github.com/BurntSushi/toml":           {"jobspec/template"},
	"github.com/Masterminds/sprig/v3":      {"jobspec/template"},
	"go.yaml.in/yaml/v2":                   {"jobspec/template"},
	"github.com/bmatcuk/doublestar/v4":     {"jobspec"},
	"github.com/coreos/go-oidc/v3":         {"server/signin"},
	"github.com/go-jose/go-jose/v4":        {"agent/certificate", "server", "server/signin", "server/signin/signintest"},
	"github.com/google/nftables":           {"agent/internal/firewall", "agent/tunnel", "agent/network"},
	"github.com/hashicorp/cronexpr":        {"cluster"},
	"github.com/hashicorp/go-bexpr":        {"server/acl", "server/web"},
	"github.com/armon/go-metrics":          {"agent", "server"}, // the hook through which Raft and memberlist emit metrics
	"github.com/hashicorp/go-envparse":     {"agent/work"},
	"github.com/hashicorp/go-hclog":        {"server"},
	"github.com/hashicorp/go-sockaddr":     {"agent/config", "jobspec/template"},
	"github.com/hashicorp/go-version":      {"cluster", "scheduler", "server/internal/projects/imageupdate"},
	"github.com/hashicorp/hcl/v2":          {"internal/text/hclblock", "jobspec", "agent/config", "server/acl"},
	"github.com/hashicorp/memberlist":      {"agent/gossip", "agent/gossip/gossiptest"},
	"github.com/hashicorp/raft":            {"server"},
	"github.com/hashicorp/raft-boltdb/v2":  {"server"},
	"github.com/klauspost/compress":        {"cmd", "agent/archive", "agent/artifact", "agent/ingress", "driver/image"},
	"github.com/mdlayher/netlink":          {"agent/internal/netwatch", "agent/tunnel", "agent/network"},
	"github.com/miekg/dns":                 {"agent/certificate", "agent/dns", "e2e", "e2e/fleet", "e2e/load"},
	"github.com/anishathalye/porcupine":    {"e2e"},
	"github.com/minio/minio-go/v7":         {"agent/bucket"},
	"github.com/moby/moby/api":             {"cmd/internal/commands/composecmd/dockerproject", "driver/docker", "driver/builtin"},
	"github.com/moby/moby/client":          {"cmd/internal/commands/composecmd/dockerproject", "driver/docker"},
	"github.com/coder/websocket":           {"internal/execstream", "agent/ingress", "server/api"},
	"github.com/pires/go-proxyproto":       {"agent/ingress"},
	"github.com/prometheus/common":         {"agent/ingress", "cluster/figure"}, // tests only
	"github.com/tg123/go-htpasswd":         {"agent/ingress"},
	"github.com/containerd/errdefs":        {"driver/docker"},
	"github.com/distribution/reference":    {"driver/docker", "driver/image", "driver/builtin", "internal/build/dockerfile", "agent/internal/builder", "agent/internal/imagedist"},
	"github.com/opencontainers/image-spec": {"internal/build/dockerfile", "agent/internal/builder", "cmd", "cmd/internal/project/imagebuild", "driver/docker", "driver/image"},
	"github.com/rogpeppe/go-internal":      {"internal/project/composefile", "e2e", "e2e/hosts"},
	"github.com/shirou/gopsutil/v4":        {"agent", "agent/work", "driver/builtin"},
	"github.com/tidwall/btree":             {"server/state"},
	"github.com/ulikunitz/xz":              {"agent/artifact", "driver/image"},
	"github.com/urfave/cli/v2":             {"cmd"},
	"github.com/vishvananda/netlink":       {"agent/floating", "agent/network", "agent/tunnel", "agent/work/internal/macvlan"},
	"github.com/vishvananda/netns":         {"agent/network"},
	"golang.zx2c4.com/wireguard":           {"agent/tunnel"},
	"github.com/zclconf/go-cty":            {"internal/text/hclblock", "jobspec"},
	"github.com/zclconf/go-cty-yaml":       {"jobspec"},
	"github.com/agext/levenshtein":         {"cluster", "cmd"},
	"go.etcd.io/bbolt":                     {"server"},
	"golang.org/x/crypto":                  {"server/internal/projects", "e2e", "agent/artifact", "agent/certificate", "e2e/internal/vm", "jobspec", "server/backup"},
	"golang.org/x/mod":                     {"", "e2e"},
	"golang.org/x/oauth2":                  {"server/signin"},
	"golang.org/x/net":                     {"driver/docker", "agent", "agent/artifact", "agent/dns", "agent/ingress", "agent/network", "agent/tunnel", "e2e/bench"},
	"golang.org/x/sync":                    {"internal/project/deploy", "internal/build/buildcontext", "agent", "agent/work", "agent/gossip", "agent/dns", "server", "server/internal/notify", "server/internal/standbyimages", "server/link", "server/planner", "cmd", "scheduler", "driver/docker", "driver/image", "driver/rawexec", "e2e/parity", "e2e/bench/scale"},
	"golang.org/x/sys":                     {"agent/internal/firewall", "agent/internal/netwatch", "internal/files/diskio", "internal/testhost/netlinktest", "internal/testhost", "internal/build/buildcontext", "agent", "internal/files/fstree", "internal/files/treecopy", "agent/floating", "agent/ingress", "agent/tunnel", "agent/artifact", "agent/network", "agent/volume", "agent/work", "agent/dns", "e2e", "e2e/internal/vm/init", "e2e/fleet", "e2e/lan", "agent/supervise", "driver", "driver/container", "driver/container/testprobe", "driver/docker", "driver/image", "driver/rawexec", "driver/drivertest", "driver/drivertest/probe", "server/link"},
	"golang.org/x/term":                    {"cmd"},
	"golang.org/x/text":                    {"internal/project/kube", "jobspec", "jobspec/compose"},
	"pgregory.net/rapid":                   {"cluster", "scheduler", "scheduler/scaling", "server/state", "server/planner", "jobspec", "agent/gossip", "agent/ingress", "agent/internal/builder", "cmd/internal/commands/varcmd/dotenv"},

	// Compose's reference implementation, the logger that it warns through, and its YAML parser.
	"github.com/compose-spec/compose-go/v2": {"internal/project/composefile", "cmd", "e2e", "cmd/internal/commands/varcmd/dotenv", "cmd/internal/project/imagebuild", "jobspec/compose"},
	"github.com/sirupsen/logrus":            {"internal/project/composefile", "cmd/internal/commands/varcmd/dotenv"},
	"go.yaml.in/yaml/v4":                    {"internal/project/composefile", "internal/project/kube/manifest", "cmd", "e2e"}, // the last two in tests only

	// Dockerfiles: BuildKit's parser, and the libraries that it uses for .dockerignore and --chmod.
	"github.com/moby/buildkit":           {"internal/build/dockerfile"},
	"github.com/moby/patternmatcher":     {"internal/build/dockerfile", "internal/build/buildcontext"},
	"github.com/tonistiigi/dchapes-mode": {"internal/build/dockerfile"},

	// Sizes and passwd files, as Docker parses them.
	"github.com/docker/go-units": {"internal/text/bytesize"},
	"github.com/moby/sys/user":   {"internal/container/userdb", "driver/docker"},

	// The default seccomp profile of container engines.
	"github.com/moby/profiles":               {"driver/container"},
	"github.com/opencontainers/runtime-spec": {"driver/container"},

	// Images: registry authentication, a registry for tests, and safe layer extraction for overlayfs.
	"github.com/google/go-containerregistry": {"driver/image", "driver/builtin", "e2e/parity"}, // tests only
	"github.com/containerd/platforms":        {"internal/build/dockerfile", "agent/internal/builder", "cmd", "cmd/internal/project/imagebuild", "driver/image"},
	"github.com/moby/go-archive":             {"driver/image", "cmd"},
	"github.com/moby/sys/userns":             {"agent/internal/builder", "driver/container", "driver/image"},
	"github.com/moby/docker-image-spec":      {"internal/build/dockerfile", "driver/image"},
	"github.com/opencontainers/go-digest":    {"internal/build/dockerfile", "agent", "driver/builtin", "driver/docker", "driver/image"},
}

// purePackages hold decision logic. They use no clock, randomness or logger.
var purePackages = []string{"server/internal/projects/imageupdate", "internal/project/kube", "internal/policy/labelselector", "internal/policy/containerpolicy", "internal/storage/sharespec", "server/internal/storage/shares", "server/internal/storage/replicas", "internal/storage/arbiter", "internal/project", "internal/project/colocate", "internal/policy/hostaccess", "internal/build/dockerfile", "cmd/internal/commands/doctorcmd/doctorchecks", "agent/internal/netaliases", "cluster", "jobspec", "jobspec/compose", "scheduler", "scheduler/scaling", "server/state", "server/internal/problems", "server/acl", "agent/history", "jobspec/template", "cluster/figure", "cluster/route"}

// logKeys are the allowed keys of structured log fields: the common ones first, then those of a few
// messages.
var logKeys = []string{
	"node", "namespace", "job", "group", "alloc", "eval", "index", "epoch", "err",
	"task", "deployment", "status", "why", "code", "signal", "unknown", "pid", "mode", "delay", "grace", "until", "for",
	"volume", "file", "executable", "plugin", "option", "container", "image", "warning",
	"project", "dir", "slot", "peer", "name", "protocol", "method", "path", "objects", "stale", "dropped", "stack",
}

// unwaitedGoroutines lists the functions that start a goroutine which another function waits for,
// or which exits with the process.
var unwaitedGoroutines = map[string]string{
	"server/internal/storage/volumes.startRecovery": "a restore outlives its request, and ends when it stalls",
	"server/web.open": "it ends when the caller closes the response, unless a local disk hangs",

	"agent/work/internal/nodevolumes.saveDetached": "a read of a suspended replica or a dead share cannot be canceled",
	"agent/internal/storage/shares.guarded":        "a copy on a dead share cannot be canceled; no other starts until it ends",
	"agent/internal/storage/shares.run":            "a helper on a dead share may not be killable; its slot stays taken",
	"agent/internal/storage/shares.runCopier":      "it exits with the process, which must not wait for it",
	"agent/supervise.watchdogLoop":                 "a flush to a dead share cannot be canceled; the watchdog then resets the host",

	"e2e/internal/vm.Boot":                 "PowerCut waits for it",
	"agent/supervise.newReaper":            "the forking thread exits with the process",
	"agent/supervise.newClient":            "both exit when the connection closes, which Done reports",
	"agent/supervise.newSupervisor":        "close waits for the log pump",
	"server/internal/rafttransport.New":    "Close waits for it",
	"server/internal/raftstore.startWrite": "Close waits for it, unless the disk hangs",
	"server/state.decodeAhead":             "the loader waits for each frame",
	"agent/work/internal/diskhealth.Tick":  "a system call on a hung disk cannot be canceled",
}

// sourceFile is one parsed Go file of the module.
type sourceFile struct {
	dir  string // "" is the module root
	path string
	file *ast.File
}

func (s sourceFile) isTest() bool { return strings.HasSuffix(s.path, "_test.go") }

var fset = token.NewFileSet()

// sources returns every Go file of the module, parsed once for all tests.
func sources(t *testing.T) []sourceFile {
	t.Helper()
	all, err := parsedSources()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

var parsedSources = sync.OnceValues(parseSources)

// parseSources leaves out directories with their own go.mod, which are other modules.
func parseSources() ([]sourceFile, error) {
	var all []sourceFile
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			if path != "." && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "testdata" || entry.Name() == "bin") {
				return fs.SkipDir
			}
			if _, err := os.Stat(filepath.Join(path, "go.mod")); path != "." && err == nil {
				return fs.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(path, ".go") {
			return nil
		}
		file, err := parser.ParseFile(fset, path, nil, parser.ParseComments)
		if err != nil {
			return err
		}
		dir := filepath.ToSlash(filepath.Dir(path))
		if dir == "." {
			dir = ""
		}
		all = append(all, sourceFile{dir, filepath.ToSlash(path), file})
		return nil
	})
	return all, err
}

func imports(s sourceFile) []string {
	var paths []string
	for _, spec := range s.file.Imports {
		path, _ := strconv.Unquote(spec.Path.Value)
		paths = append(paths, path)
	}
	return paths
}

// owner returns the package whose import rules apply to dir. A package under P/internal is part of
// P, unless allowedImports mentions it.
func owner(dir string) string {
	for importer, allowed := range allowedImports {
		if importer == dir || slices.Contains(allowed, dir) {
			return dir
		}
	}
	parent, _, _ := strings.Cut(dir, "/internal/")
	return parent
}

func TestPackageImportsAreAllowed(t *testing.T) {
	for _, s := range sources(t) {
		for _, path := range imports(s) {
			inner, inModule := strings.CutPrefix(path, module+"/")
			if !inModule || inner == "cluster" || inner == s.dir || owner(inner) == owner(s.dir) {
				continue
			}
			if slices.Contains(leafPackages, inner) {
				continue
			}
			allowed := allowedImports[owner(s.dir)]
			if s.isTest() && (inner == "driver/drivertest" || inner == "driver/internal/optiontest") && strings.HasPrefix(s.dir, "driver/") {
				continue
			}
			if s.isTest() && (inner == "internal/testhost" || inner == "internal/testhost/netlinktest" || inner == "server/internal/storage/replicas/replicastest") || inner == "server/internal/metakey" {
				continue
			}
			if !slices.Contains(allowed, inner) && !slices.Contains(allowed, "*") {
				t.Errorf("%s imports %s: %q may import %v", s.path, path, s.dir, allowed)
			}
		}
	}
}

// TestServerAndDriversDoNotImportAgent applies regardless of allowedImports: the agent wires up the
// server and the drivers, never the reverse.
func TestServerAndDriversDoNotImportAgent(t *testing.T) {
	for _, s := range sources(t) {
		for _, path := range imports(s) {
			top, _, _ := strings.Cut(s.path, "/")
			if slices.Contains([]string{"server", "driver", "internal"}, top) && strings.HasPrefix(path+"/", module+"/agent/") {
				t.Errorf("%s imports %s: move the shared code out of agent", s.path, path)
			}
		}
	}
}

// TestOnlyCmdImportsCommandGroups keeps the command groups, the packages cmd/internal/NAMEcmd,
// independent of each other.
func TestOnlyCmdImportsCommandGroups(t *testing.T) {
	for _, s := range sources(t) {
		for _, path := range imports(s) {
			isGroup := strings.HasPrefix(path, module+"/cmd/internal/") && strings.HasSuffix(path, "cmd")
			if isGroup && s.dir != "cmd" {
				t.Errorf("%s imports %s: move the code to a shared package, or pass it in from cmd/commands.go", s.path, path)
			}
		}
	}
}

// TestEngineDependsOnNoFrontEnd checks that no chain of imports leads from the deployment engine to
// flags, a terminal, Compose or the agent.
func TestEngineDependsOnNoFrontEnd(t *testing.T) {
	forbidden := []string{module + "/cmd", module + "/agent", module + "/jobspec/compose",
		"github.com/compose-spec", "github.com/urfave", "golang.org/x/term", "flag"}
	imported := map[string][]string{}
	for _, s := range sources(t) {
		if pkg := module + "/" + s.dir; !s.isTest() {
			imported[pkg] = append(imported[pkg], imports(s)...)
		}
	}
	reached := []string{module + "/internal/project/deploy"}
	for i := 0; i < len(reached); i++ {
		for _, path := range imported[reached[i]] {
			if slices.ContainsFunc(forbidden, func(prefix string) bool { return strings.HasPrefix(path+"/", prefix+"/") }) {
				t.Errorf("%s imports %s, on which the engine must not depend", reached[i], path)
			} else if !slices.Contains(reached, path) {
				reached = append(reached, path)
			}
		}
	}
	if !slices.Contains(reached, module+"/internal/project") {
		t.Errorf("checked %v, want internal/project among them", reached)
	}
}

// TestRootPackageOnlyForwardsReleasedNames checks that the root package keeps exactly its released
// names, and that code in this module imports the domain types directly.
func TestRootPackageOnlyForwardsReleasedNames(t *testing.T) {
	var types, constants, functions int
	for _, s := range sources(t) {
		if slices.Contains(imports(s), module) {
			t.Errorf("%s imports the root package: import %s/cluster", s.path, module)
		}
		if s.dir != "" || s.isTest() {
			continue
		}
		if s.path != "cluster.go" {
			t.Errorf("%s is in the root package: domain types belong in cluster/", s.path)
		}
		for _, d := range s.file.Decls {
			switch d := d.(type) {
			case *ast.FuncDecl:
				functions++
			case *ast.GenDecl:
				switch d.Tok {
				case token.TYPE:
					types += len(d.Specs)
				case token.CONST:
					constants += len(d.Specs)
				}
			}
		}
	}
	if types != 173 || constants != 158 || functions != 31 {
		t.Errorf("cluster.go has %d types, %d constants and %d functions: it must keep the 173, 158 and 31 that were released", types, constants, functions)
	}
}

func TestLibrariesHaveKnownUsers(t *testing.T) {
	for _, s := range sources(t) {
		for _, path := range imports(s) {
			if !strings.Contains(strings.Split(path, "/")[0], ".") || strings.HasPrefix(path, module) {
				continue
			}
			library := libraryOf(path)
			if library == "" {
				t.Errorf("%s imports %s: the library is not listed", s.path, path)
			} else if !slices.Contains(libraryUsers[library], s.dir) && !slices.Contains(libraryUsers[library], owner(s.dir)) {
				t.Errorf("%s imports %s: only %q may import it", s.path, path, libraryUsers[library])
			}
		}
	}
}

// libraryOf returns the listed library that contains the package, or "".
func libraryOf(path string) string {
	best := ""
	for library := range libraryUsers {
		if (path == library || strings.HasPrefix(path, library+"/")) && len(library) > len(best) {
			best = library
		}
	}
	return best
}

// encryptingPackages lists the packages that encrypt stored data, each with the reason why a
// restore on new hosts can decrypt it. That holds for every key from pki.Authority.SealSecret or
// Derive, because a backup contains the CA key.
var encryptingPackages = map[string]string{
	"agent/gossip":  "it only decrypts its own packets to see their type, and stores nothing encrypted",
	"server/pki":    "uses the CA key, which every backup contains",
	"server/vars":   "uses data keys that are encrypted with the CA key",
	"server/backup": "encrypts the backup itself",
}

func TestEncryptedDataIsRestorableFromBackup(t *testing.T) {
	for _, s := range sources(t) {
		for _, path := range imports(s) {
			if path != "crypto/cipher" && path != "crypto/aes" && !strings.HasPrefix(path, "golang.org/x/crypto/chacha") && !strings.HasPrefix(path, "golang.org/x/crypto/nacl") {
				continue
			}
			if !s.isTest() && encryptingPackages[s.dir] == "" {
				t.Errorf("%s encrypts data: use Server.SealSecret, or state in encryptingPackages how a restore on new hosts decrypts it", s.path)
			}
		}
	}
}

func TestPackagesHaveDocComments(t *testing.T) {
	documented := map[string]bool{}
	for _, s := range sources(t) {
		if !s.isTest() {
			documented[s.dir] = documented[s.dir] || s.file.Doc != nil
		}
	}
	for dir, ok := range documented {
		if !ok {
			t.Errorf("package %q has no doc comment", dir)
		}
	}
}

func TestPurePackagesUseNoClockOrRandomness(t *testing.T) {
	clock := []string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick"}
	for _, s := range sources(t) {
		if s.isTest() || !slices.Contains(purePackages, owner(s.dir)) {
			continue
		}
		for _, path := range imports(s) {
			if path == module+"/internal/timeutil" || path == module+"/internal/files/atomicfile" {
				t.Errorf("%s imports %s: pure packages neither wait nor write files", s.path, path)
			}
			if path == "math/rand" || path == "math/rand/v2" || path == "crypto/rand" || path == "log" || path == "log/slog" {
				t.Errorf("%s imports %s: pure packages use neither randomness nor a logger", s.path, path)
			}
		}
		walkPackageCalls(s, func(pkg, name string, at token.Pos) {
			if pkg == "time" && slices.Contains(clock, name) {
				t.Errorf("%s calls time.%s: pure packages take the time as an argument", fset.Position(at), name)
			}
		})
	}
}

func TestTestsDoNotSleep(t *testing.T) {
	for _, s := range sources(t) {
		if !s.isTest() || usesSynctest(s) {
			continue
		}
		walkPackageCalls(s, func(pkg, name string, at token.Pos) {
			if pkg == "time" && name == "Sleep" {
				t.Errorf("%s: wait for a condition instead of sleeping", fset.Position(at))
			}
		})
	}
}

// usesSynctest reports whether the file's tests run in fake time, where sleeping is free.
func usesSynctest(s sourceFile) bool { return slices.Contains(imports(s), "testing/synctest") }

// TestGoroutinesAreWaitedFor checks that, outside tests, a function with a go statement also
// receives from a channel or waits for a group, or is listed in unwaitedGoroutines. Other functions
// use a group's Go method.
func TestGoroutinesAreWaitedFor(t *testing.T) {
	for _, s := range sources(t) {
		if s.isTest() || strings.HasPrefix(s.dir, "driver/drivertest") {
			continue
		}
		for _, d := range s.file.Decls {
			var started []token.Pos
			waits := false
			ast.Inspect(d, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.GoStmt:
					started = append(started, n.Pos())
					return false
				case *ast.UnaryExpr:
					waits = waits || n.Op == token.ARROW
				case *ast.SelectorExpr:
					waits = waits || n.Sel.Name == "Wait"
				}
				return true
			})
			for _, at := range started {
				if _, listed := unwaitedGoroutines[s.dir+"."+funcName(d)]; !waits && !listed {
					t.Errorf("%s: nothing waits for this goroutine", fset.Position(at))
				}
			}
		}
	}
}

// funcName returns the name of a function declaration, or "" for other declarations.
func funcName(d ast.Decl) string {
	if f, ok := d.(*ast.FuncDecl); ok {
		return f.Name.Name
	}
	return ""
}

func TestExportedNamesHaveDocComments(t *testing.T) {
	for _, s := range sources(t) {
		if s.isTest() || s.file.Name.Name == "main" {
			continue
		}
		for _, d := range s.file.Decls {
			switch d := d.(type) {
			case *ast.FuncDecl:
				if d.Name.IsExported() && needsDocComment(d) && d.Doc == nil {
					t.Errorf("%s: %s has no comment", fset.Position(d.Pos()), d.Name.Name)
				}
			case *ast.GenDecl:
				for _, spec := range d.Specs {
					if name := undocumentedName(d, spec); name != "" {
						t.Errorf("%s: %s has no comment", fset.Position(spec.Pos()), name)
					}
				}
			}
		}
	}
}

// needsDocComment reports whether d is a function or a method of an exported type. Exported methods
// of unexported types implement interfaces, which document them.
func needsDocComment(d *ast.FuncDecl) bool {
	if d.Recv == nil {
		return true
	}
	switch d.Name.Name {
	case "String", "Error":
		return false // documented by fmt.Stringer and error
	}
	kind := d.Recv.List[0].Type
	if star, ok := kind.(*ast.StarExpr); ok {
		kind = star.X
	}
	name, ok := kind.(*ast.Ident)
	return ok && name.IsExported()
}

// undocumentedName returns the exported name in spec if neither it nor its block has a comment, or "".
func undocumentedName(d *ast.GenDecl, spec ast.Spec) string {
	switch spec := spec.(type) {
	case *ast.TypeSpec:
		if spec.Name.IsExported() && spec.Doc == nil && d.Doc == nil {
			return spec.Name.Name
		}
	case *ast.ValueSpec:
		for _, name := range spec.Names {
			if name.IsExported() && spec.Doc == nil && spec.Comment == nil && d.Doc == nil {
				return name.Name
			}
		}
	}
	return ""
}

func TestLogKeysAreListed(t *testing.T) {
	for _, s := range sources(t) {
		if s.isTest() || strings.HasPrefix(s.dir, "examples/") {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			for _, key := range loggedKeys(call) {
				if !slices.Contains(logKeys, key) {
					t.Errorf("%s: the log key %q is not listed", fset.Position(call.Pos()), key)
				}
			}
			return true
		})
	}
}

// loggedKeys returns the constant field keys of a logger call.
func loggedKeys(call *ast.CallExpr) []string {
	sel, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return nil
	}
	first := 1 // the first argument is the message
	switch sel.Sel.Name {
	case "With":
		first = 0
	case "Debug", "Info", "Warn", "Error":
	default:
		return nil
	}
	var keys []string
	for i := first; i < len(call.Args); i += 2 {
		if text, ok := call.Args[i].(*ast.BasicLit); ok && text.Kind == token.STRING {
			key, _ := strconv.Unquote(text.Value)
			keys = append(keys, key)
		}
	}
	return keys
}

// walkPackageCalls calls report for every call of the form pkg.name(…).
func walkPackageCalls(s sourceFile, report func(pkg, name string, at token.Pos)) {
	ast.Inspect(s.file, func(n ast.Node) bool {
		if call, ok := n.(*ast.CallExpr); ok {
			if sel, ok := call.Fun.(*ast.SelectorExpr); ok {
				if pkg, ok := sel.X.(*ast.Ident); ok && pkg.Obj == nil {
					report(pkg.Name, sel.Sel.Name, call.Pos())
				}
			}
		}
		return true
	})
}

// TestExampleDriverModuleIsTidy checks that examples/script, a separate module, lists the versions
// of all the dependencies that it inherits from this one.
func TestExampleDriverModuleIsTidy(t *testing.T) {
	list := exec.Command("go", "list", "-mod=readonly", "-deps", "-test", ".")
	list.Dir = "examples/script"
	if out, err := list.CombinedOutput(); err != nil {
		t.Errorf("%s\nrun `go mod tidy` in %s", out, list.Dir)
	}
}

func TestTopLevelLayout(t *testing.T) {
	allowed := []string{"cluster", "agent", "server", "jobspec", "scheduler", "driver", "cmd", "e2e", "internal", "docs", "examples", "bin", "dist", ".ci", ".git", ".github"}
	entries, err := os.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if entry.IsDir() && !slices.Contains(allowed, entry.Name()) {
			t.Errorf("directory %s does not belong at the top level", entry.Name())
		}
	}
	forbidden := []string{"util", "utils", "helper", "helpers", "common", "internal", "pkg", "shared", "lib"}
	for _, s := range sources(t) {
		if slices.Contains(forbidden, filepath.Base(s.dir)) {
			t.Errorf("%s: name the directory after its contents", s.path)
		}
	}
}

// TestModuleZipIsValid checks the file names against Go's module format. A forbidden name, such as
// nul.hcl, would break go install and every import of the module.
func TestModuleZipIsValid(t *testing.T) {
	files, err := zip.CheckDir(".")
	if err != nil {
		t.Errorf("pack the module as the module proxy does: %v", err)
	}
	if len(files.Valid) == 0 {
		t.Error("no file of the module was checked")
	}
}

// textMatchers lists the functions that may match a message, with the reason. cluster/legacy.go, which
// decodes older data and peers, is exempt too.
var textMatchers = map[string]string{
	"artifact.fetch":           "git's errors",
	"artifact.connect":         "the SSH library's errors",
	"composefile.Fire":         "compose-go's warnings",
	"composefile.explain":      "compose-go's errors",
	"docker.startError":        "Docker Engine's errors",
	"docker.isVersionMismatch": "Docker Engine's errors",
	"docker.loadImage":         "Docker Engine's errors",
	"volume.streamError":       "display only: it avoids repeating a prefix",
	"cluster.explainWait":      "display only: it repeats the command that a notice suggests",
}

var (
	// messageExpr matches the expressions whose values are text for people.
	messageExpr = regexp.MustCompile(`\.(Error\(\)|DisplayMessage(\(\))?|Message|(Status|Desired|Client)Description)$`)
	matchFunc   = regexp.MustCompile(`^strings\.(Contains|Has|Cut|Index|LastIndex)|^fmt\.Sscan|\.(MatchString|FindString)`)
	// keyDecoder matches the released functions that parse a placement key.
	keyDecoder = regexp.MustCompile(`^(cluster\.)?(DisplayReason|VolumeCause|VolumeAdvice|NetworkAdvice)$`)
)

// TestDecisionsDoNotMatchMessages keeps errors and descriptions free to be reworded. It follows a message
// into local variables, but not into other functions.
func TestDecisionsDoNotMatchMessages(t *testing.T) {
	unused := maps.Clone(textMatchers)
	for _, s := range sources(t) {
		isTestSupport := strings.HasPrefix(s.dir, "e2e") || strings.HasSuffix(s.dir, "test")
		if s.isTest() || isTestSupport || s.path == "cluster/legacy.go" {
			continue
		}
		for _, d := range s.file.Decls {
			name := s.file.Name.Name + "." + funcName(d)
			for _, at := range messageMatches(d) {
				delete(unused, name)
				if textMatchers[name] == "" {
					t.Errorf("%s: %s matches a message: use a field, errors.Is or cluster.ReasonOf", fset.Position(at), name)
				}
			}
		}
	}
	for name := range unused {
		t.Errorf("%s matches no message: remove it from textMatchers", name)
	}
}

// messageMatches returns where a declaration searches a message, or compares one with a literal.
func messageMatches(d ast.Decl) (found []token.Pos) {
	variables := map[string]bool{}
	isMessage := func(e ast.Expr) bool {
		text := types.ExprString(e)
		return variables[text] || messageExpr.MatchString(text)
	}
	ast.Inspect(d, func(n ast.Node) bool {
		matches := false
		switch n := n.(type) {
		case *ast.AssignStmt:
			for i, value := range n.Rhs {
				if name, ok := n.Lhs[i].(*ast.Ident); ok && isMessage(value) {
					variables[name.Name] = true
				}
			}
		case *ast.CallExpr:
			name := types.ExprString(n.Fun)
			matches = len(n.Args) > 0 && (isMessage(n.Args[0]) && matchFunc.MatchString(name) || keyDecoder.MatchString(name))
		case *ast.BinaryExpr:
			literal, ok := n.Y.(*ast.BasicLit)
			matches = ok && (n.Op == token.EQL || n.Op == token.NEQ) && literal.Value != `""` && isMessage(n.X)
		case *ast.SwitchStmt:
			matches = n.Tag != nil && isMessage(n.Tag)
		}
		if matches {
			found = append(found, n.Pos())
		}
		return true
	})
	return found
}
