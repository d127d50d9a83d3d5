package apiserver

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// A socket that is opened after start-up serves the same handler as the other listeners.
func TestLateSocketServesUI(t *testing.T) {
	path, err := os.MkdirTemp("", "late") // short enough for a socket path
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(path)
	s := &Server{cfg: Config{Socket: filepath.Join(path, "api.sock"), Listen: Listen, Logger: slog.New(slog.DiscardHandler)}}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.ServeSocket(ctx, http.NotFoundHandler()) }()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		for {
			conn, err := new(net.Dialer).DialContext(ctx, "unix", s.cfg.Socket)
			if err == nil || ctx.Err() != nil {
				return conn, err
			}
			<-time.After(time.Millisecond)
		}
	}}, Timeout: time.Minute}
	resp, err := client.Get("http://localhost/ui/")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if kind := resp.Header.Get("Content-Type"); !strings.HasPrefix(kind, "text/html") {
		t.Errorf("the UI's content type is %q, want text/html", kind)
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestSocketPermissions(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sock")
	listener, err := Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	want := os.FileMode(0o600)
	if gid, ok := operatorGID(); ok {
		want = 0o660
		if got := info.Sys().(*syscall.Stat_t).Gid; int(got) != gid {
			t.Errorf("the socket belongs to group %d, want %d", got, gid)
		}
	}
	if info.Mode().Perm() != want {
		t.Errorf("the socket's mode is %v, want %v", info.Mode(), want)
	}
}
