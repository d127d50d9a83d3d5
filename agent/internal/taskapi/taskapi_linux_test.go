package taskapi

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestSocketServesOnlyRequestsWithAToken(t *testing.T) {
	dir := filepath.Join(t.TempDir(), strings.Repeat("long", 40)) // beyond the limit for a socket's path
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	api := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "served") })
	serve, err := Server{API: api, Logger: slog.New(slog.DiscardHandler)}.Listen(dir, cluster.ID{1})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); serve(ctx) }()
	t.Chdir(dir)
	client := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", cluster.TaskAPISocket)
	}}}
	get := func(token string) (int, error) {
		request, _ := http.NewRequest("GET", "http://localhost/v1/jobs", nil)
		request.Header.Set("X-Nomad-Token", token)
		response, err := client.Do(request)
		if err != nil {
			return 0, err
		}
		defer response.Body.Close()
		_, err = io.Copy(io.Discard, response.Body)
		return response.StatusCode, err
	}
	for token, want := range map[string]int{"": http.StatusUnauthorized, "secret": http.StatusOK} {
		if got, err := get(token); got != want {
			t.Errorf("token %q: got %d and %v, want %d", token, got, err, want)
		}
	}
	cancel()
	<-done
	if got, err := get("secret"); err == nil {
		t.Errorf("got %d after the socket was closed", got)
	}
}

// A running task may have put anything in the socket's place when an agent restarts.
func TestListenDoesNotFollowLinks(t *testing.T) {
	dir, outside := t.TempDir(), filepath.Join(t.TempDir(), "file")
	socket := filepath.Join(dir, cluster.TaskAPISocket)
	if err := os.WriteFile(outside, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(outside, socket); err != nil {
		t.Fatal(err)
	}
	opened, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	if err := makeAccessible(int(opened.Fd())); err == nil {
		t.Error("a symbolic link was accepted as the socket")
	}
	listener, err := listen(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	for path, want := range map[string]os.FileMode{outside: 0o600, socket: os.ModeSocket | 0o666} {
		if info, err := os.Lstat(path); err != nil || info.Mode() != want {
			t.Errorf("%s: got %v and %v, want mode %v", path, info, err, want)
		}
	}
}
