// This file enforces the architecture: layers, libraries, pure packages and the directory layout.

package cluster_test

import (
	"go/ast"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/zip"
)

const module = "github.com/cluster/cluster"

// A layer is a set of directories with everything below them, except what another layer names.
// Its packages may import each other, the foundation, and the layers in uses.
type layer struct {
	name       string
	dirs, uses string // separated by spaces
}

// layers lists them from the bottom to the top. docs/concepts/architecture.md has the picture.
var layers = []layer{
	{"foundation", "cluster internal/execstream internal/files internal/hosthealth internal/lists internal/policy internal/text internal/timeutil", ""},

	{"jobspec", "jobspec", ""},
	{"scheduler", "scheduler", ""},
	{"drivers", "driver internal/container", ""},
	{"api", "server/api internal/impacttext internal/ingresssetup internal/rollout internal/storage", ""},
	{"transport", "server/backup server/internal/throttle server/link server/pki", ""},

	{"builds", "internal/build", "drivers"},
	{"projects", "internal/project jobspec/compose", "jobspec api"},

	{"state", "server/acl server/internal/metakey server/state server/vars", "jobspec api projects"},
	{"server", "server", "jobspec scheduler api transport builds projects state"},
	{"handlers", "server/web", "jobspec scheduler api transport builds projects state server"},
	{"ui", "server/ui", "jobspec api transport projects"}, // it uses the API, with the user's token

	{"agent", "agent", "jobspec drivers api transport builds projects state server handlers ui"},

	{"cli", "cmd/internal/cli cmd/internal/output", "jobspec drivers api transport"},
	{"workflows", "cmd/internal", "jobspec drivers api transport builds projects agent cli"},
	{"commands", "cmd/internal/commands", "jobspec drivers api transport builds projects agent cli workflows"},
	{"main", "cmd", "drivers api transport agent cli workflows commands"},

	{"e2e", "e2e", "jobspec api transport"}, // it sees the product from outside
}

// extraImports lists single packages that a layer may import besides those that it uses.
var extraImports = map[string][]string{
	"commands": {"server/acl", "examples"}, // to check policies; for the systemd unit
}

// testImports lists what all tests may import besides test support, to build their inputs.
var testImports = []string{"jobspec", "scheduler", "driver/image", "e2e/lan"}

// isBelow reports whether dir is the directory parent, or is inside it.
func isBelow(dir, parent string) bool { return strings.HasPrefix(dir+"/", parent+"/") }

// layerOf returns the layer that names the nearest parent of dir, or the zero layer.
func layerOf(dir string) (found layer) {
	nearest := ""
	for _, l := range layers {
		for parent := range strings.FieldsSeq(l.dirs) {
			if isBelow(dir, parent) && len(parent) > len(nearest) {
				found, nearest = l, parent
			}
		}
	}
	return found
}

// isTestSupport reports whether only tests may import the package.
func isTestSupport(dir string) bool {
	return strings.HasSuffix(dir, "test") || isBelow(dir, "internal/testhost")
}

// commandGroup returns NAMEcmd for a package in cmd/internal/commands/NAMEcmd, or "".
func commandGroup(dir string) string {
	rest, ok := strings.CutPrefix(dir, "cmd/internal/commands/")
	if !ok {
		return ""
	}
	group, _, _ := strings.Cut(rest, "/")
	return group
}

// importProblem returns why a file in the package from may not import the package to, or "".
func importProblem(from, to string, isTest bool) string {
	own, other := layerOf(from), layerOf(to)
	isTest = isTest || isTestSupport(from)
	switch {
	case isTestSupport(to) && !isTest && own.name != "e2e":
		return "only tests may import test support"
	case isTestSupport(to), isTest && slices.Contains(testImports, to):
		return ""
	case commandGroup(from) != "" && commandGroup(to) != "" && commandGroup(from) != commandGroup(to):
		return "command groups do not import each other: move the code to a lower layer"
	case other.name == "foundation", other.name != "" && other == own:
		return ""
	case slices.Contains(strings.Fields(own.uses), other.name), slices.Contains(extraImports[own.name], to):
		return ""
	}
	return "the layer " + own.name + " may import only: foundation " + own.uses
}

func TestImportsFollowLayers(t *testing.T) {
	for _, s := range sources(t) {
		if s.dir != "" && !isBelow(s.dir, "examples") && !isTestSupport(s.dir) && layerOf(s.dir).name == "" {
			t.Errorf("%s is in no layer: move it into a directory of one", s.path)
		}
		for _, path := range imports(s) {
			to, inModule := strings.CutPrefix(path, module+"/")
			if !inModule || to == s.dir {
				continue
			}
			if problem := importProblem(s.dir, to, s.isTest()); problem != "" {
				t.Errorf("%s imports %s: %s", s.path, to, problem)
			}
		}
	}
}

func TestLayersUseOnlyLowerLayers(t *testing.T) {
	for i, l := range layers {
		for used := range strings.FieldsSeq(l.uses) {
			if !slices.ContainsFunc(layers[:i], func(lower layer) bool { return lower.name == used }) {
				t.Errorf("the layer %s uses %s, which is not listed before it", l.name, used)
			}
		}
	}
}

func TestLayerRulesRefuseUpwardAndSidewaysImports(t *testing.T) {
	for from, to := range map[string]string{
		"cluster":                      "server/api",
		"internal/files/treecopy":      "driver",
		"driver/docker":                "agent/volume",
		"internal/project/deploy":      "server/state",
		"server/planner":               "driver",
		"server/internal/projects":     "agent/artifact",
		"server/state":                 "scheduler",
		"server/ui":                    "server/state",
		"agent/work":                   "internal/testhost",
		"cmd/internal/cli":             "cmd/internal/project/projectcli",
		"cmd/internal/transfer":        "cmd/internal/commands/jobcmd",
		"cmd/internal/commands/jobcmd": "cmd/internal/commands/varcmd/dotenv",
		"e2e":                          "agent",
	} {
		if importProblem(from, to, false) == "" {
			t.Errorf("%s may import %s", from, to)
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

// libraryUsers lists the third-party libraries, and the directories whose packages may import each.
// Tests may import all of them.
var libraryUsers = map[string]string{
	"golang.org/x/crypto": "agent e2e jobspec server",
	"golang.org/x/net":    "agent e2e",
	"golang.org/x/oauth2": "server/signin",
	"golang.org/x/sync":   "agent cmd driver e2e internal scheduler server",
	"golang.org/x/sys":    "agent driver e2e internal server/link",
	"golang.org/x/term":   "cmd",
	"golang.org/x/text":   "internal/project jobspec",

	// Only for tests.
	"github.com/anishathalye/porcupine":      "",
	"github.com/google/go-containerregistry": "e2e",
	"github.com/prometheus/common":           "",
	"github.com/rogpeppe/go-internal":        "",
	"golang.org/x/mod":                       "",
	"pgregory.net/rapid":                     "",

	// The command line, job files and templates.
	"github.com/BurntSushi/toml":       "jobspec/template",
	"github.com/Masterminds/sprig/v3":  "jobspec/template",
	"github.com/agext/levenshtein":     "cluster cmd",
	"github.com/bmatcuk/doublestar/v4": "jobspec",
	"github.com/docker/go-units":       "internal/text/bytesize",
	"github.com/hashicorp/cronexpr":    "cluster",
	"github.com/hashicorp/go-envparse": "agent/work",
	"github.com/hashicorp/go-sockaddr": "agent/config jobspec/template",
	"github.com/hashicorp/go-version":  "cluster server/internal/projects",
	"github.com/hashicorp/hcl/v2":      "agent/config internal/text/hclblock jobspec server/acl",
	"github.com/urfave/cli/v2":         "cmd",
	"github.com/zclconf/go-cty":        "internal/text/hclblock jobspec",
	"github.com/zclconf/go-cty-yaml":   "jobspec",
	"go.yaml.in/yaml/v2":               "jobspec/template",

	// Raft, gossip, the state and the API.
	"github.com/armon/go-metrics":         "agent/internal/metrics", // Raft and memberlist emit metrics through it
	"github.com/coder/websocket":          "internal/execstream server/api",
	"github.com/coreos/go-oidc/v3":        "server/signin",
	"github.com/go-jose/go-jose/v4":       "agent/certificate server",
	"github.com/hashicorp/go-bexpr":       "server/acl server/web",
	"github.com/hashicorp/go-hclog":       "server",
	"github.com/hashicorp/memberlist":     "agent/gossip",
	"github.com/hashicorp/raft":           "server",
	"github.com/hashicorp/raft-boltdb/v2": "server/internal/raftstore",
	"github.com/tidwall/btree":            "server/state",
	"go.etcd.io/bbolt":                    "server/internal/raftstore",

	// Hosts, networks and the ingress.
	"github.com/google/nftables":     "agent/internal/firewall agent/network agent/tunnel",
	"github.com/mdlayher/netlink":    "agent/internal/netwatch agent/network agent/tunnel",
	"github.com/miekg/dns":           "agent/certificate agent/dns e2e",
	"github.com/pires/go-proxyproto": "agent/ingress",
	"github.com/shirou/gopsutil/v4":  "agent driver/builtin",
	"github.com/tg123/go-htpasswd":   "agent/ingress",
	"github.com/vishvananda/netlink": "agent",
	"github.com/vishvananda/netns":   "agent/network",
	"golang.zx2c4.com/wireguard":     "agent/tunnel",

	// Archives and backups.
	"filippo.io/age":                "agent/archive",
	"github.com/klauspost/compress": "agent cmd driver/image",
	"github.com/minio/minio-go/v7":  "agent/bucket",
	"github.com/moby/go-archive":    "cmd driver/image",
	"github.com/ulikunitz/xz":       "agent/artifact driver/image",

	// Compose's reference implementation, the logger that it warns through, and its YAML parser.
	"github.com/compose-spec/compose-go/v2": "cmd internal/project/composefile jobspec/compose",
	"github.com/sirupsen/logrus":            "internal/project/composefile",
	"go.yaml.in/yaml/v4":                    "internal/project/composefile internal/project/kube/manifest",

	// Dockerfiles: BuildKit's parser, and the libraries that it uses for .dockerignore and --chmod.
	"github.com/moby/buildkit":           "internal/build",
	"github.com/moby/patternmatcher":     "internal/build",
	"github.com/tonistiigi/dchapes-mode": "internal/build",

	// Containers and images.
	"github.com/containerd/errdefs":          "driver/docker",
	"github.com/containerd/platforms":        "agent cmd driver internal/build",
	"github.com/distribution/reference":      "agent driver internal/build",
	"github.com/moby/docker-image-spec":      "driver internal/build",
	"github.com/moby/moby/api":               "cmd/internal/commands/composecmd driver",
	"github.com/moby/moby/client":            "cmd/internal/commands/composecmd driver/docker",
	"github.com/moby/profiles":               "driver/container", // the default seccomp profile
	"github.com/moby/sys/user":               "driver/docker internal/container",
	"github.com/moby/sys/userns":             "agent driver",
	"github.com/opencontainers/go-digest":    "agent driver internal/build",
	"github.com/opencontainers/image-spec":   "agent cmd driver internal/build",
	"github.com/opencontainers/runtime-spec": "driver/container",
}

func TestLibrariesHaveKnownUsers(t *testing.T) {
	for _, s := range sources(t) {
		for _, path := range imports(s) {
			if !strings.Contains(strings.Split(path, "/")[0], ".") || strings.HasPrefix(path, module) {
				continue
			}
			library := libraryOf(path)
			users := strings.Fields(libraryUsers[library])
			if library == "" {
				t.Errorf("%s imports %s: the library is not listed", s.path, path)
			} else if !s.isTest() && !slices.ContainsFunc(users, func(dir string) bool { return isBelow(s.dir, dir) }) {
				t.Errorf("%s imports %s: only tests and %q may import it", s.path, path, users)
			}
		}
	}
}

// libraryOf returns the listed library that contains the package, or "".
func libraryOf(path string) string {
	best := ""
	for library := range libraryUsers {
		if isBelow(path, library) && len(library) > len(best) {
			best = library
		}
	}
	return best
}

// purePackages hold decision logic. They use no clock, randomness or logger.
var purePackages = []string{
	"agent/history", "agent/internal/netaliases", "cluster", "cluster/figure", "cluster/route",
	"cmd/internal/commands/doctorcmd/doctorchecks", "internal/build/dockerfile",
	"internal/policy/balance", "internal/policy/containerpolicy", "internal/policy/hostaccess", "internal/policy/labelselector",
	"internal/project", "internal/project/colocate", "internal/project/kube", "internal/storage/arbiter",
	"internal/storage/sharespec", "internal/storage/testrestore", "jobspec", "jobspec/compose", "jobspec/template", "scheduler",
	"scheduler/scaling", "server/acl", "server/internal/metricquery", "server/internal/problems", "server/internal/projects/imageupdate",
	"server/internal/storage/replicas", "server/internal/storage/shares", "server/state",
}

// isPure reports whether dir is a pure package, or one of its internal packages.
func isPure(dir string) bool {
	return slices.ContainsFunc(purePackages, func(pure string) bool { return dir == pure || isBelow(dir, pure+"/internal") })
}

func TestPurePackagesUseNoClockOrRandomness(t *testing.T) {
	clock := []string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick"}
	for _, s := range sources(t) {
		if s.isTest() || !isPure(s.dir) {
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

// TestSharedDirectoriesStaySmall keeps these directories short enough to show their layers.
func TestSharedDirectoriesStaySmall(t *testing.T) {
	for _, dir := range []string{"internal", "cmd/internal"} {
		if entries, err := os.ReadDir(dir); err != nil || len(entries) > 15 {
			t.Errorf("%s has %d entries, want at most 15: put the package into a group (%v)", dir, len(entries), err)
		}
	}
}

// TestExampleDriverModuleIsTidy checks that examples/script, a separate module, lists the versions
// of all the dependencies that it inherits from this one.
func TestExampleDriverModuleIsTidy(t *testing.T) {
	list := exec.Command("go", "list", "-mod=readonly", "-deps", "-test", ".")
	list.Dir = "examples/script"
	if _, err := os.ReadDir(list.Dir); err != nil { // so that Go's result cache notices a change there
		t.Fatal(err)
	}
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
