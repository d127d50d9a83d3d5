package atomicfile

import (
	"os"
	"path/filepath"
	"testing"
)

func TestJSONFileKeepsLastEncodableValue(t *testing.T) {
	for _, write := range []func(string, any, Durability) error{WriteJSON, WriteJSONConcurrent} {
		path, got := filepath.Join(t.TempDir(), "state.json"), 1
		if err := ReadJSON(path, &got); !os.IsNotExist(err) || got != 1 {
			t.Fatalf("a missing file gave %d, %v", got, err)
		}
		if err := write(path, 2, NoSync); err != nil {
			t.Fatal(err)
		}
		if err := write(path, func() {}, NoSync); err == nil {
			t.Error("a function was encoded")
		}
		if err := ReadJSON(path, &got); err != nil || got != 2 {
			t.Errorf("read %d, %v, want 2", got, err)
		}
	}
}
