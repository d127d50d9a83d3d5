package e2e

import (
	"flag"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

var rewrite = flag.Bool("rewrite", false, "write what the jobs of TestTemplates print into their scripts; read the difference before committing it")

// TestTemplates runs testdata/templates/*.txt: jobs with typical templates, whose tasks print the
// rendered files. The scripts have the commands of TestScripts and share one agent, so each uses
// its own job and variable names.
func TestTemplates(t *testing.T) {
	endToEnd(t)
	runScriptsOnOneAgent(t, tempEnv(t), "testdata/templates")
}

// runScriptsOnOneAgent runs the scripts in dir against one shared agent.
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
