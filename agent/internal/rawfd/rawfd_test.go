package rawfd

import (
	"errors"
	"os"
	"testing"
)

func TestDoCallsOnlyWithAnOpenDescriptor(t *testing.T) {
	file, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	want, failure := int(file.Fd()), errors.New("failure")
	op := func(fd int) error {
		if fd != want {
			t.Errorf("got descriptor %d, want %d", fd, want)
		}
		return failure
	}
	if err := Do(file, op); !errors.Is(err, failure) {
		t.Errorf("open file: got %v, want the operation's error", err)
	}
	file.Close()
	if err := Do(file, op); err == nil || errors.Is(err, failure) {
		t.Errorf("closed file: got %v, want an error without a call", err)
	}
}
