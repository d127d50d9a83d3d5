package builder

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSecretsAreMaskedHoweverTheOutputIsSplit(t *testing.T) {
	secrets := map[string][]byte{"token": []byte("hunter2\n"), "longer": []byte("hunter2-admin"), "key": []byte("{\r\n  first line\r\n  second line\r\n}")}
	long := strings.Repeat("x", maxLine+20)
	output := "a hunter2 b hunter2-admin\n{ first line }\rsecond line\n" + long + "hunter2" + long + "hunter2"
	want := "a **** b ****\n{ **** }\r****\n" + long + "****" + long + "****\n"
	for _, size := range []int{1, 3, 4096, maxLine + 26, len(output)} {
		lines, got := &lineBuffer{masker: newMasker(secrets)}, []byte(nil)
		for rest := output; rest != ""; rest = rest[min(size, len(rest)):] {
			got = append(got, lines.add([]byte(rest[:min(size, len(rest))]))...)
		}
		if got = append(got, lines.rest()...); string(got) != want {
			t.Errorf("in pieces of %d bytes: got %q, want the secrets masked", size, strings.ReplaceAll(string(got), long, "…"))
		}
	}
}

func TestTailKeepsTheLastLines(t *testing.T) {
	if got := string(tail([]byte("first\n" + strings.Repeat("line\n", tailLines)))); got != strings.Repeat("line\n", tailLines) {
		t.Errorf("got %q, want the last %d lines", got, tailLines)
	}
}

func TestLogReaderFollowsRotationAndReportsGaps(t *testing.T) {
	dir := t.TempDir()
	reader, buffer := &logReader{dir: dir, name: "stdout"}, make([]byte, 1<<20)
	defer reader.close()
	readAfter := func(name, content string) (text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		for n := reader.read(buffer); n > 0; n = reader.read(buffer) {
			text += string(buffer[:n])
		}
		return text
	}
	full := strings.Repeat("x", logFileSize)
	if readAfter("stdout.0", full) != full || readAfter("stdout.1", full) != full {
		t.Error("the output of the first two files is incomplete")
	}
	if got := readAfter("stdout.12", "newest"); got != droppedNotice+"newest" {
		t.Errorf("after a gap: got %q, want the gap notice and \"newest\"", got)
	}
}
