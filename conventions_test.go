// This file enforces conventions of the code: doc comments, goroutine ownership, log keys,
// encryption keys, and that no decision depends on the text of a message.

package cluster_test

import (
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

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

	"agent/work/internal/nodevolumes.Save":    "a read of a suspended replica or a dead share cannot be canceled",
	"agent/internal/storage/shares.guarded":   "a copy on a dead share cannot be canceled; no other starts until it ends",
	"agent/internal/storage/shares.run":       "a helper on a dead share may not be killable; its slot stays taken",
	"agent/internal/storage/shares.runCopier": "it exits with the process, which must not wait for it",
	"agent/supervise.watchdogLoop":            "a flush to a dead share cannot be canceled; the watchdog then resets the host",

	"e2e/internal/vm.Boot":                 "PowerCut waits for it",
	"agent/supervise.newReaper":            "the forking thread exits with the process",
	"agent/supervise.newClient":            "both exit when the connection closes, which Done reports",
	"agent/supervise.newSupervisor":        "close waits for the log pump",
	"server/internal/rafttransport.New":    "Close waits for it",
	"server/internal/raftstore.startWrite": "Close waits for it, unless the disk hangs",
	"server/state.decodeAhead":             "the loader waits for each frame",
	"agent/work/internal/diskhealth.Tick":  "a system call on a hung disk cannot be canceled",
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

// textMatchers lists the functions that may match a message, with the reason. cluster/legacy.go, which
// decodes older data and peers, is exempt too.
var textMatchers = map[string]string{
	"artifact.fetch":           "git's errors",
	"artifact.connect":         "the SSH library's errors",
	"composefile.Fire":         "compose-go's warnings",
	"composefile.explain":      "compose-go's errors",
	"composefile.explainUnset": "compose-go's errors",
	"composefile.parseStored":  "compose-go's errors",
	"docker.startError":        "Docker Engine's errors",
	"docker.isVersionMismatch": "Docker Engine's errors",
	"docker.loadImage":         "Docker Engine's errors",
	"restic.add":               "display only: it drops the stack traces in restic's errors",
	"volume.streamError":       "display only: it avoids repeating a prefix",
	"volumes.startRecovery":    "display only: it avoids repeating a prefix",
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
		if s.isTest() || isBelow(s.dir, "e2e") || isTestSupport(s.dir) || s.path == "cluster/legacy.go" {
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
