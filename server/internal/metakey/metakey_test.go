package metakey

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestEveryMetaKeyHasRestorePolicy(t *testing.T) {
	source, err := os.ReadFile("metakey.go")
	if err != nil {
		t.Fatal(err)
	}
	constants := regexp.MustCompile(`(\w+) += "([^"]+)"`).FindAllStringSubmatch(string(source), -1)
	for _, c := range constants {
		if _, listed := keptOnRestore[c[2]]; !listed {
			t.Errorf("%s is not in keptOnRestore: decide whether a restore keeps its current value", c[1])
		}
	}
	if got, want := len(constants), len(keptOnRestore); got != want {
		t.Errorf("found %d constants, want %d", got, want)
	}
}

func TestNoPrefixCoversAnotherKey(t *testing.T) {
	for prefix := range keptOnRestore {
		for key := range keptOnRestore {
			if key != prefix && strings.HasSuffix(prefix, "/") && strings.HasPrefix(key, prefix) {
				t.Errorf("prefix %q covers %q, want disjoint keys", prefix, key)
			}
		}
	}
}
