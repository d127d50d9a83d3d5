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
		t.Errorf("an engine with root %q sees a different directory than its own process", root)
	}
	otherRoot := t.TempDir() // the root of an engine in a private mount namespace
	if differsUnderRoot(otherRoot, secrets) {
		t.Error("a directory that the engine lacks was reported as different; the engine rejects that itself")
	}
	if err := os.MkdirAll(filepath.Join(otherRoot, secrets), 0o700); err != nil {
		t.Fatal(err)
	}
	if !differsUnderRoot(otherRoot, secrets) {
		t.Error("a different directory was reported as the same")
	}
	if engineRoot("tcp://192.0.2.1:2375") != "" || differsUnderRoot("", secrets) {
		t.Error("a remote engine has a local root")
	}
}
