package sshsetup

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// localSession starts a local shell after a login script.
func localSession(t *testing.T, loginScript string) *session {
	t.Helper()
	s, err := startSession(t.Context(), io.Discard, "sh", "-c", loginScript+"\nexec sh")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.close)
	return s
}

func TestSessionIgnoresLoginOutput(t *testing.T) {
	s := localSession(t, `printf 'Welcome; no newline'; export SSH_CONNECTION="192.0.2.1 5 192.0.2.2 22"`)
	if address, root, err := s.greet(); address != "192.0.2.2" || root != (os.Getuid() == 0) || err != nil {
		t.Errorf("greet: %q, %t, %v; want 192.0.2.2, %t", address, root, err, os.Getuid() == 0)
	}
	const text = `it's "$HOME"; \n`
	if output, err := s.run("cat; printf %s " + quote(text)); output != text || err != nil {
		t.Errorf("run: %q, %v; want %q", output, err, text)
	}
	if _, err := s.run("echo Error: cause >&2; false; echo later"); err == nil || err.Error() != "cause" {
		t.Errorf("a failed script: %v, want the error \"cause\"", err)
	}
}

func TestSessionReportsForcedCommand(t *testing.T) {
	_, _, err := localSession(t, `echo 'Please login as "ubuntu"'; exit`).greet()
	if !errors.Is(err, errClosed) || !strings.Contains(err.Error(), "ubuntu") {
		t.Error(err)
	}
}

func TestUploadIsPrivateAndNeverExecuted(t *testing.T) {
	s, dir := localSession(t, ""), t.TempDir()
	content := bytes.Repeat([]byte("\x00\xff\n: >"+quote(filepath.Join(dir, "executed"))+"\n"), 20000)
	for _, size := range []int{0, 1, len(content)} {
		file := filepath.Join(dir, "it's a file")
		if err := s.upload(file, bytes.NewReader(content), int64(size)); err != nil {
			t.Fatal(err)
		}
		got, _ := os.ReadFile(file)
		if about, err := os.Stat(file); err != nil || about.Mode().Perm() != 0o600 || !bytes.Equal(got, content[:size]) {
			t.Errorf("%d of %d bytes arrived: %v, %v; want identical content and mode 0600", len(got), size, about, err)
		}
	}
	if err := s.upload(filepath.Join(dir, "missing", "file"), bytes.NewReader(content), int64(len(content))); err == nil || !strings.Contains(err.Error(), "missing") {
		t.Errorf("an upload that cannot be written: %v, want an error that names the path", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "executed")); err == nil {
		t.Error("the shell ran the content")
	}
}

// .ci/ssh-setup tests the real sudo.
func TestBecomeRoot(t *testing.T) {
	const asks = `for try in 1 2 3; do printf %s "$3" >&2; IFS= read -r line; [ "$line" != ' it'\''s $ecret' ] || { shift 3; exec "$@"; }; done; echo 3 incorrect attempts`
	for _, test := range []struct {
		sudo      string
		passwords []string
		want      string
	}{
		{`shift 3; exec "$@"`, nil, ""},
		{asks, []string{"wrong", " it's $ecret\r\n"}, ""},
		{asks, []string{"1", "2", "3"}, "3 incorrect attempts"},
		{asks, nil, "no password"},
		{`shift 3; echo "you may not execute '$*'"`, nil, "you may not execute"},
		{"", nil, "not installed"},
	} {
		s := localSession(t, "")
		dir := t.TempDir()
		setup := "ln -s \"$(command -v sh)\" " + quote(dir) + "; "
		if file := quote(filepath.Join(dir, "sudo")); test.sudo != "" { // written by the shell, as a file that this process has open cannot be run
			setup += "printf %s " + quote("#!/bin/sh\n"+test.sudo) + " >" + file + "; chmod +x " + file + "; "
		}
		if _, _, err := s.exchange(setup + "PATH=" + quote(dir) + "; " + s.signal("ok")); err != nil {
			t.Fatal(err)
		}
		err := s.becomeRoot(func(attempt int) (string, error) {
			if attempt >= len(test.passwords) {
				return "", errors.New("no password")
			}
			return test.passwords[attempt], nil
		})
		if err == nil {
			_, err = s.run(":")
		}
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s with %q: %v, want %q", test.sudo, test.passwords, err, test.want)
		}
	}
}
