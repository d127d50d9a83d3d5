package e2e

import (
	"flag"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

var rewrite = flag.Bool("rewrite", false, "write what the jobs of TestTemplates print into their scripts; read the difference before committing it")

// TestTemplates runs testdata/templates/*.txt: jobs whose tasks get their files as people write that, and print them. They have the
// commands of TestScripts, and all the same agent: what a script stores and runs has names of its own.
func TestTemplates(t *testing.T) {
	endToEnd(t)
	runScriptsOnOneAgent(t, tempEnv(t), "testdata/templates")
}

// runScriptsOnOneAgent runs a folder's scripts, which all talk to one agent that the world has.
func runScriptsOnOneAgent(t *testing.T, w *testEnv, dir string) {
	t.Helper()
	if err := w.launch("one"); err != nil {
		t.Fatal(err)
	}
	if err := w.awaitReady(); err != nil {
		t.Fatal(err)
	}
	testscript.Run(t, testscript.Params{
		Dir: dir, RequireExplicitExec: true, UpdateScripts: *rewrite, Condition: condition, Cmds: commands(),
		Setup: func(env *testscript.Env) error {
			err := setup(env)
			address := "unix://" + w.socket("one")
			env.Setenv("CLUSTER_ADDR", address)
			own := env.Values[testEnvKey{}].(*testEnv)
			own.env = append(own.env, "CLUSTER_ADDR="+address)
			return err
		},
	})
}
