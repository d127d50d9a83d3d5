package cluster_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/zip"
)

const module = "github.com/cluster/cluster"

// mayImport says which packages of the project a folder may import besides the nouns, which are in cluster. "*" is all of them.
// A folder that is not listed may import none.
var mayImport = map[string][]string{
	"agent":              {"*"},
	"agent/certificate":  {"cluster/route"},
	"agent/config":       {"jobspec", "driver", "driver/docker", "driver/jail", "driver/rawexec"},
	"agent/artifact":     {"agent/bucket", "agent/internal/fstree"},
	"agent/archive":      {"agent/bucket", "agent/volume", "agent/bucket/buckettest"}, // the last in tests only
	"agent/bucket":       {"agent/bucket/buckettest"},                                 // tests only
	"agent/network":      {"driver/container"},
	"agent/volume":       {"agent/internal/fstree"},
	"agent/template":     {"jobspec/template"},
	"agent/work":         {"driver", "agent/internal/fstree", "jobspec/template", "agent/artifact", "agent/history", "agent/volume", "agent/network"},
	"agent/gossip":       {"agent/gossip/gossiptest"}, // tests only
	"agent/ingress":      {"cluster/figure", "cluster/route"},
	"agent/floating":     {"e2e/lan"}, // tests only
	"agent/tunnel":       {"e2e/lan"}, // tests only
	"cmd/cluster":        {"cmd"},
	"cmd":                {"cmd/internal/dotenv", "agent", "cluster/route", "agent/ingress", "agent/archive", "agent/volume", "agent/bucket/buckettest", "agent/config", "agent/gateway", "agent/tunnel", "driver", "driver/docker", "driver/image", "jobspec", "server/acl", "server/api", "server/backup", "server/link", "scheduler"},
	"agent/supervise":    {"driver/container"},
	"driver/docker":      {"driver", "driver/container", "driver/image", "driver/internal/cause"},
	"driver/image":       {"driver", "driver/internal/cause"},
	"driver/builtin":     {"driver", "driver/container", "driver/docker", "driver/image", "driver/rawexec"},
	"driver/drivertest":  {"driver", "driver/container", "driver/rawexec"},
	"driver/rawexec":     {"driver", "driver/container"},
	"driver/jail":        {"driver", "driver/container", "driver/rawexec"},
	"driver/wait":        {"driver"},
	"server/acl":         {"jobspec", "server/api", "server/state"},
	"server/vars":        {"server/state"},
	"server/signin":      {"server/signin/signintest"}, // tests only
	"server/backup":      {"server/pki"},
	"cluster":            {"cluster/storytest"},            // tests only
	"cluster/route":      {"jobspec", "cluster/storytest"}, // tests only
	"scheduler":          {"cluster/storytest"},            // tests only
	"scheduler/scaling":  {"jobspec", "cluster/storytest"}, // tests only
	"server":             {"scheduler", "server/acl", "server/api", "server/backup", "server/state", "server/pki", "server/link", "server/planner", "server/vars"},
	"server/link":        {"server/pki"},
	"server/planner":     {"scheduler", "scheduler/scaling", "server/state"},
	"server/ui":          {"cluster/route", "jobspec", "server/api", "server/link"},
	"server/web":         {"jobspec/template", "cluster/figure", "cluster/route", "server", "server/acl", "server/backup", "server/signin", "server/signin/signintest", "scheduler", "jobspec", "server/api", "server/state", "server/pki", "server/link", "server/vars"},
	"e2e":                {"server/api", "server/backup", "server/signin/signintest", "jobspec", "e2e/lan", "e2e/fleet", "e2e/load", "e2e/twins"},
	"e2e/bench":          {"server/api"},
	"e2e/twins":          {"server/api"},
	"e2e/bench/failover": {"server/api", "e2e/lan", "e2e/fleet", "e2e/load"},
	"e2e/fleet":          {"server/api", "e2e/lan"},
	"e2e/load":           {"e2e/fleet"},

	// What tests alone use.
	"e2e/emulated":                {"e2e/internal/testreport"},
	"e2e/internal/cmd/testreport": {"e2e/internal/testreport"},
	"agent/bucket/buckettest":     {"agent/bucket"},

	// What writes pages of the manual.
	"jobspec/reference":      {"jobspec/reference/manual"},
	"agent/config/reference": {"agent/config", "driver/docker", "driver/jail", "driver/rawexec", "jobspec/reference/manual"},
}

// mayUse says which folders may import a library. "" is the root, whose tests these are.
var mayUse = map[string][]string{
	"github.com/BurntSushi/toml":           {"jobspec/template"},
	"github.com/Masterminds/sprig/v3":      {"jobspec/template"},
	"go.yaml.in/yaml/v2":                   {"jobspec/template"},
	"github.com/bmatcuk/doublestar/v4":     {"jobspec"},
	"github.com/coreos/go-oidc/v3":         {"server/signin"},
	"github.com/go-jose/go-jose/v4":        {"server", "server/signin", "server/signin/signintest"},
	"github.com/google/nftables":           {"agent/network"},
	"github.com/hashicorp/cronexpr":        {"cluster"},
	"github.com/hashicorp/go-bexpr":        {"server/acl", "server/web"},
	"github.com/armon/go-metrics":          {"server"}, // its tests: the hook that Raft offers
	"github.com/hashicorp/go-envparse":     {"agent/work"},
	"github.com/hashicorp/go-hclog":        {"server"},
	"github.com/hashicorp/go-sockaddr":     {"agent/config", "jobspec/template"},
	"github.com/hashicorp/go-version":      {"cluster", "scheduler"},
	"github.com/hashicorp/hcl/v2":          {"jobspec", "agent/config", "server/acl"},
	"github.com/hashicorp/memberlist":      {"agent/gossip", "agent/gossip/gossiptest"},
	"github.com/hashicorp/raft":            {"server"},
	"github.com/hashicorp/raft-boltdb/v2":  {"server"},
	"github.com/klauspost/compress":        {"cmd", "agent/archive", "agent/artifact", "agent/ingress", "driver/image"},
	"github.com/mdlayher/netlink":          {"agent/network"},
	"github.com/miekg/dns":                 {"agent/dns", "e2e", "e2e/fleet", "e2e/load"},
	"github.com/anishathalye/porcupine":    {"e2e"},
	"github.com/moby/moby/api":             {"driver/docker", "driver/builtin"},
	"github.com/moby/moby/client":          {"driver/docker"},
	"github.com/coder/websocket":           {"agent/work", "agent/ingress", "server/api"},
	"github.com/pires/go-proxyproto":       {"agent/ingress"},
	"github.com/prometheus/common":         {"agent/ingress", "cluster/figure"}, // tests only
	"github.com/tg123/go-htpasswd":         {"agent/ingress"},
	"github.com/containerd/errdefs":        {"driver/docker"},
	"github.com/distribution/reference":    {"driver/docker", "driver/image", "driver/builtin"},
	"github.com/opencontainers/image-spec": {"driver/docker", "driver/image"},
	"github.com/rogpeppe/go-internal":      {"e2e"},
	"github.com/shirou/gopsutil/v4":        {"agent/work"},
	"github.com/tidwall/btree":             {"server/state"},
	"github.com/ulikunitz/xz":              {"agent/artifact"},
	"github.com/urfave/cli/v2":             {"cmd"},
	"github.com/vishvananda/netlink":       {"agent/floating", "agent/network", "agent/tunnel"},
	"github.com/vishvananda/netns":         {"agent/network"},
	"golang.zx2c4.com/wireguard":           {"agent/tunnel"},
	"github.com/zclconf/go-cty":            {"jobspec"},
	"github.com/zclconf/go-cty-yaml":       {"jobspec"},
	"github.com/agext/levenshtein":         {"cluster", "cmd"},
	"go.etcd.io/bbolt":                     {"server"},
	"golang.org/x/crypto":                  {"agent/artifact", "agent/certificate", "jobspec", "server/backup"},
	"golang.org/x/mod":                     {""},
	"golang.org/x/oauth2":                  {"server/signin"},
	"golang.org/x/net":                     {"driver/docker", "agent", "agent/dns", "agent/ingress", "agent/network", "agent/tunnel", "e2e/bench"},
	"golang.org/x/sync":                    {"agent", "agent/work", "agent/gossip", "agent/dns", "server", "server/link", "server/planner", "cmd", "scheduler", "driver/docker", "driver/image", "driver/rawexec", "e2e/twins"},
	"golang.org/x/sys":                     {"agent", "agent/floating", "agent/ingress", "agent/tunnel", "agent/artifact", "agent/network", "agent/volume", "agent/work", "agent/dns", "e2e", "e2e/emulated/init", "e2e/fleet", "e2e/lan", "agent/supervise", "driver", "driver/container", "driver/container/inmate", "driver/docker", "driver/image", "driver/rawexec", "driver/drivertest", "driver/drivertest/probe", "server/link"},
	"golang.org/x/term":                    {"cmd"},
	"golang.org/x/text":                    {"jobspec"},
	"pgregory.net/rapid":                   {"cluster", "scheduler", "scheduler/scaling", "server/state", "jobspec", "agent/gossip", "cmd/internal/dotenv"},

	// Tests only: Compose's parser as the reference for env files, and the logger that it warns through.
	"github.com/compose-spec/compose-go/v2": {"cmd/internal/dotenv"},
	"github.com/sirupsen/logrus":            {"cmd/internal/dotenv"},

	// Which system calls containers have, as every engine has it.
	"github.com/moby/profiles":               {"driver/container"},
	"github.com/opencontainers/runtime-spec": {"driver/container"},

	// Images: how registries want to be signed in to, and, in tests, a registry; layers as overlay wants them, hostile ones refused.
	"github.com/google/go-containerregistry": {"driver/image", "driver/builtin", "e2e/twins"}, // the last two in tests only
	"github.com/moby/go-archive":             {"driver/image"},
	"github.com/moby/docker-image-spec":      {"driver/image"},
	"github.com/opencontainers/go-digest":    {"agent", "driver/docker", "driver/image"},
}

// pure lists the folders that decide: no clock and no dice in them.
var pure = []string{"cluster", "jobspec", "scheduler", "scheduler/scaling", "server/state", "server/acl", "agent/history", "jobspec/template", "cluster/figure", "cluster/route"}

// logKeys are the names of facts in the log: first those of everything, then those that a few messages need.
var logKeys = []string{
	"node", "namespace", "job", "group", "alloc", "eval", "index", "epoch", "err",
	"task", "deployment", "status", "why", "code", "signal", "unknown", "pid", "mode", "delay", "grace", "until", "for",
	"volume", "file", "executable", "plugin", "option", "container", "image", "warning",
	"slot", "peer", "name", "protocol", "method", "path", "objects", "stale", "dropped", "stack",
}

// longGoroutines are the functions that start a goroutine which somebody else waits for, or which ends with the process.
// Every other go statement stands where its end is awaited.
var longGoroutines = map[string]string{
	"agent/supervise.newChildren": "the thread that forks ends with the process",
	"agent/supervise.newClient":   "both end with the connection; Done tells",
	"agent/supervise.open":        "close waits for the mover",
	"server.newPrompt":            "Close waits for it",
	"server/state.decodeAhead":    "the loader waits for each frame",
}

// source is one parsed Go file of the module.
type source struct {
	folder string // "" is the root
	path   string
	file   *ast.File
}

func (s source) isTest() bool { return strings.HasSuffix(s.path, "_test.go") }

var fset = token.NewFileSet()

// sources returns every Go file of the module, parsed once for all tests.
func sources(t *testing.T) []source {
	t.Helper()
	all, err := parsedSources()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

var parsedSources = sync.OnceValues(parseSources)

// parseSources leaves out directories with their own go.mod, which are other modules.
func parseSources() ([]source, error) {
	var all []source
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
		folder := filepath.ToSlash(filepath.Dir(path))
		if folder == "." {
			folder = ""
		}
		all = append(all, source{folder, filepath.ToSlash(path), file})
		return nil
	})
	return all, err
}

func imports(s source) []string {
	var paths []string
	for _, spec := range s.file.Imports {
		path, _ := strconv.Unquote(spec.Path.Value)
		paths = append(paths, path)
	}
	return paths
}

// owner returns the package whose import rules apply to dir. A package under P/internal is a part
// of P, unless mayImport mentions it.
func owner(dir string) string {
	for importer, allowed := range mayImport {
		if importer == dir || slices.Contains(allowed, dir) {
			return dir
		}
	}
	parent, _, _ := strings.Cut(dir, "/internal/")
	return parent
}

func TestFoldersImportOnlyWhatTheyMay(t *testing.T) {
	for _, s := range sources(t) {
		for _, path := range imports(s) {
			inner, ours := strings.CutPrefix(path, module+"/")
			if !ours || inner == "cluster" || inner == s.folder || owner(inner) == owner(s.folder) {
				continue
			}
			allowed := mayImport[owner(s.folder)]
			if s.isTest() && inner == "driver/drivertest" && strings.HasPrefix(s.folder, "driver/") {
				continue
			}
			if !slices.Contains(allowed, inner) && !slices.Contains(allowed, "*") {
				t.Errorf("%s imports %s: %q may import %v", s.path, path, s.folder, allowed)
			}
		}
	}
}

// TestServerDoesNotImportAgent holds whatever mayImport lists: the agent wires up the server, never
// the reverse.
func TestServerDoesNotImportAgent(t *testing.T) {
	for _, s := range sources(t) {
		for _, path := range imports(s) {
			if strings.HasPrefix(s.path, "server/") && strings.HasPrefix(path+"/", module+"/agent/") {
				t.Errorf("%s imports %s: move the shared code out of agent", s.path, path)
			}
		}
	}
}

// TestTheRootIsForOtherPrograms: it has the names that were released at its path, and gets no others. Here everybody imports the nouns themselves.
func TestTheRootIsForOtherPrograms(t *testing.T) {
	var types, constants, functions int
	for _, s := range sources(t) {
		if slices.Contains(imports(s), module) {
			t.Errorf("%s imports the root: import %s/cluster", s.path, module)
		}
		if s.folder != "" || s.isTest() {
			continue
		}
		if s.path != "cluster.go" {
			t.Errorf("%s is in the root: nouns belong to cluster/", s.path)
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
		t.Errorf("cluster.go has %d types, %d constants and %d functions: it is to keep the 173, 158 and 31 that were released", types, constants, functions)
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
			} else if !slices.Contains(mayUse[library], s.folder) && !slices.Contains(mayUse[library], owner(s.folder)) {
				t.Errorf("%s imports %s: only %q may", s.path, path, mayUse[library])
			}
		}
	}
}

// libraryOf is the listed library that the package belongs to, "" if there is none.
func libraryOf(path string) string {
	best := ""
	for library := range mayUse {
		if (path == library || strings.HasPrefix(path, library+"/")) && len(library) > len(best) {
			best = library
		}
	}
	return best
}

// sealers are the packages that encrypt what is kept. A backup must open on new machines, so each says how a backup opens what it seals: all that
// has its key from pki.Authority.SealSecret or Derive does, as a backup has the authority's key.
var sealers = map[string]string{
	"server/pki":    "by the authority's key, which is in each backup",
	"server/vars":   "by data keys that the authority's key seals",
	"server/backup": "it is the backup",
}

func TestABackupOpensAllThatIsSealed(t *testing.T) {
	for _, s := range sources(t) {
		for _, path := range imports(s) {
			if path != "crypto/cipher" && path != "crypto/aes" && !strings.HasPrefix(path, "golang.org/x/crypto/chacha") && !strings.HasPrefix(path, "golang.org/x/crypto/nacl") {
				continue
			}
			if !s.isTest() && sealers[s.folder] == "" {
				t.Errorf("%s encrypts: seal by Server.SealSecret, or say in sealers how a backup that is restored on new machines opens it", s.path)
			}
		}
	}
}

func TestEveryPackageSaysWhatItIs(t *testing.T) {
	documented := map[string]bool{}
	for _, s := range sources(t) {
		if !s.isTest() {
			documented[s.folder] = documented[s.folder] || s.file.Doc != nil
		}
	}
	for folder, ok := range documented {
		if !ok {
			t.Errorf("package %q has no doc comment", folder)
		}
	}
}

func TestDecidingCodeHasNoClockAndNoDice(t *testing.T) {
	clock := []string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick"}
	for _, s := range sources(t) {
		if s.isTest() || !slices.Contains(pure, owner(s.folder)) {
			continue
		}
		for _, path := range imports(s) {
			if path == "math/rand" || path == "math/rand/v2" || path == "crypto/rand" || path == "log" || path == "log/slog" {
				t.Errorf("%s imports %s: deciding code has neither dice nor logger", s.path, path)
			}
		}
		calls(s, func(pkg, name string, at token.Pos) {
			if pkg == "time" && slices.Contains(clock, name) {
				t.Errorf("%s calls time.%s: time is an input here", fset.Position(at), name)
			}
		})
	}
}

func TestTestsDoNotSleep(t *testing.T) {
	for _, s := range sources(t) {
		if !s.isTest() || usesBubble(s) {
			continue
		}
		calls(s, func(pkg, name string, at token.Pos) {
			if pkg == "time" && name == "Sleep" {
				t.Errorf("%s: wait for what should happen, not for time", fset.Position(at))
			}
		})
	}
}

// usesBubble reports whether the file's tests run in fake time, where sleeping is free.
func usesBubble(s source) bool { return slices.Contains(imports(s), "testing/synctest") }

// TestGoroutinesBelongToWhoWaits: outside tests a go statement stands in a function that also receives from a channel or
// waits for a group, or that is listed; others start their work with a group's Go.
func TestGoroutinesBelongToWhoWaits(t *testing.T) {
	for _, s := range sources(t) {
		if s.isTest() || strings.HasPrefix(s.folder, "driver/drivertest") {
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
				if _, listed := longGoroutines[s.folder+"."+nameOf(d)]; !waits && !listed {
					t.Errorf("%s: nobody waits for this goroutine", fset.Position(at))
				}
			}
		}
	}
}

// nameOf is the name of a function, "" of any other declaration.
func nameOf(d ast.Decl) string {
	if f, ok := d.(*ast.FuncDecl); ok {
		return f.Name.Name
	}
	return ""
}

func TestWhatIsExportedSaysWhatItIs(t *testing.T) {
	for _, s := range sources(t) {
		if s.isTest() || s.file.Name.Name == "main" {
			continue
		}
		for _, d := range s.file.Decls {
			switch d := d.(type) {
			case *ast.FuncDecl:
				if d.Name.IsExported() && exportedReceiver(d) && d.Doc == nil {
					t.Errorf("%s: %s has no comment", fset.Position(d.Pos()), d.Name.Name)
				}
			case *ast.GenDecl:
				for _, spec := range d.Specs {
					if name := undocumented(d, spec); name != "" {
						t.Errorf("%s: %s has no comment", fset.Position(spec.Pos()), name)
					}
				}
			}
		}
	}
}

// exportedReceiver reports whether the function is none of an unexported type's methods. Such methods exist for the
// interfaces that they fulfil, which say what they do.
func exportedReceiver(d *ast.FuncDecl) bool {
	if d.Recv == nil {
		return true
	}
	switch d.Name.Name {
	case "String", "Error":
		return false // their contract is the language's
	}
	kind := d.Recv.List[0].Type
	if star, ok := kind.(*ast.StarExpr); ok {
		kind = star.X
	}
	name, ok := kind.(*ast.Ident)
	return ok && name.IsExported()
}

// undocumented is the exported name of a declaration without a comment of its own or of its block, "" if there is none.
func undocumented(d *ast.GenDecl, spec ast.Spec) string {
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

func TestFactsInTheLogHaveKnownNames(t *testing.T) {
	for _, s := range sources(t) {
		if s.isTest() || strings.HasPrefix(s.folder, "examples/") {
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

// loggedKeys are the constant keys of a call of a logger.
func loggedKeys(call *ast.CallExpr) []string {
	sel, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return nil
	}
	first := 1 // the message comes before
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

// calls reports every call of the form pkg.name(…).
func calls(s source, report func(pkg, name string, at token.Pos)) {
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

// TestTheExampleOfADriverBuilds: examples/script is a module of its own, which has to know the versions of all that this one needs.
func TestTheExampleOfADriverBuilds(t *testing.T) {
	list := exec.Command("go", "list", "-mod=readonly", "-deps", "-test", ".")
	list.Dir = "examples/script"
	if out, err := list.CombinedOutput(); err != nil {
		t.Errorf("%s\nrun `go mod tidy` in %s", out, list.Dir)
	}
}

func TestTopLevelIsAsAgreed(t *testing.T) {
	allowed := []string{"cluster", "agent", "server", "jobspec", "scheduler", "driver", "cmd", "e2e", "docs", "examples", "bin", "dist", ".ci", ".git", ".github"}
	entries, err := os.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if entry.IsDir() && !slices.Contains(allowed, entry.Name()) {
			t.Errorf("folder %s does not belong to the top level", entry.Name())
		}
	}
	forbidden := []string{"util", "utils", "helper", "helpers", "common", "internal", "pkg", "shared", "lib"}
	for _, s := range sources(t) {
		if slices.Contains(forbidden, filepath.Base(s.folder)) {
			t.Errorf("%s: a folder of that name says nothing", s.path)
		}
	}
}

// TestTheModuleCanBePacked: Go's module format forbids some names, such as nul.hcl, and then nobody can install the program or import the module.
func TestTheModuleCanBePacked(t *testing.T) {
	files, err := zip.CheckDir(".")
	if err != nil {
		t.Errorf("pack the module as the module proxy does: %v", err)
	}
	if len(files.Valid) == 0 {
		t.Error("no file of the module was looked at")
	}
}
