package docker

import (
	"os"
	"path/filepath"
	"testing"
)

func TestEngineRootDetectsPrivateMounts(t *testing.T) {
	f := newFakeEngine(t)
	secrets, root := f.task.SecretsDir, engineRoot("unix://"+f.path)
	if root == "" || differsUnderRoot(root, secrets) {
		t.Errorf("an engine with root %q sees another folder than its own process", root)
	}
	otherRoot := t.TempDir() // the root of an engine in a private mount namespace
	if differsUnderRoot(otherRoot, secrets) {
		t.Error("a folder that the engine does not have is another: the engine itself refuses that")
	}
	if err := os.MkdirAll(filepath.Join(otherRoot, secrets), 0o700); err != nil {
		t.Fatal(err)
	}
	if !differsUnderRoot(otherRoot, secrets) {
		t.Error("another folder is the same")
	}
	if engineRoot("tcp://192.0.2.1:2375") != "" || differsUnderRoot("", secrets) {
		t.Error("an engine on another machine has a root here")
	}
}
