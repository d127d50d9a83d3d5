package buildsession

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildcontext"
)

type buildFunc = func(context.Context, *Session) (*cluster.PushedImage, error)

// connect returns the CLI's end of a connection to a node that runs build.
func connect(t *testing.T, build buildFunc) net.Conn {
	cli, node := net.Pipe()
	var served sync.WaitGroup
	served.Go(func() { Serve(t.Context(), node, build) })
	t.Cleanup(func() { cli.Close(); served.Wait() })
	return cli
}

// newClient returns a client whose context has the files, and ignores "private".
func newClient(t *testing.T, files map[string]string) *Client {
	dir := t.TempDir()
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	tree, err := buildcontext.OpenContext(dir, strings.NewReader("private"), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tree.Close() })
	return &Client{Contexts: map[string]*buildcontext.Tree{".": tree}, OnEvent: func(Event) {}, OnUpload: func(int, bool) {}}
}

func TestOnlyFetchedFilesAreSent(t *testing.T) {
	large := strings.Repeat("x", 2*dataFrame+1)
	client := newClient(t, map[string]string{"empty": "", "large": large, "unwanted": "unwanted"})
	var sent int
	var received []string
	var events []Event
	client.OnUpload = func(bytes int, _ bool) { sent += bytes }
	client.OnEvent = func(e Event) { events = append(events, e) }
	result, err := client.Run(t.Context(), connect(t, func(ctx context.Context, s *Session) (*cluster.PushedImage, error) {
		s.Report(Event{Type: EventOutput, Output: []byte("\xff")})
		files, err := s.Select(ctx, ".", buildcontext.Query{Path: "*"})
		if err != nil {
			return nil, err
		}
		return &cluster.PushedImage{ID: "built"}, s.Fetch(ctx, files[:2], func(_ buildcontext.File, r io.Reader) error {
			content, err := io.ReadAll(r)
			received = append(received, string(content))
			return err
		})
	}))
	if err != nil || result.ID != "built" {
		t.Fatalf("got %v, %v; want the result \"built\"", result, err)
	}
	if len(received) != 2 || received[0] != "" || received[1] != large || sent != len(large) {
		t.Errorf("%d files were received, and %d bytes sent; want 2 files and %d bytes", len(received), sent, len(large))
	}
	if len(events) != 1 || string(events[0].Output) != "\xff" {
		t.Errorf("got the events %v, want one with the byte 0xff", events)
	}
}

func TestNodeCannotFetchAnIgnoredFile(t *testing.T) {
	const digest = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b" // of "secret"
	_, err := newClient(t, map[string]string{"private": "secret"}).Run(t.Context(), connect(t, func(ctx context.Context, s *Session) (*cluster.PushedImage, error) {
		if _, err := s.Select(ctx, ".", buildcontext.Query{Path: "."}); err != nil {
			return nil, err
		}
		return nil, s.Fetch(ctx, []buildcontext.File{{Digest: digest}}, func(_ buildcontext.File, r io.Reader) error {
			_, err := io.ReadAll(r)
			return err
		})
	}))
	if err == nil || !strings.HasPrefix(err.Error(), "no selected file has the digest") {
		t.Errorf("got %v, want \"no selected file has the digest\"", err)
	}
}

func TestFailureDuringAnUploadReachesTheCLI(t *testing.T) {
	client := newClient(t, map[string]string{"large": strings.Repeat("x", 40*dataFrame)})
	_, err := client.Run(t.Context(), connect(t, func(ctx context.Context, s *Session) (*cluster.PushedImage, error) {
		files, err := s.Select(ctx, ".", buildcontext.Query{Path: "large"})
		if err != nil {
			return nil, err
		}
		return nil, s.Fetch(ctx, files, func(buildcontext.File, io.Reader) error { return &Failure{Message: "disk full", Line: 3} })
	}))
	if failure, ok := errors.AsType[*Failure](err); !ok || failure.Message != "disk full" || failure.Line != 3 {
		t.Errorf("got %#v, want the failure \"disk full\" at line 3", err)
	}
}

func TestDisconnectCancelsTheBuild(t *testing.T) {
	cause := make(chan error, 1)
	stream := connect(t, func(ctx context.Context, s *Session) (*cluster.PushedImage, error) {
		s.Report(Event{Type: EventStart})
		<-ctx.Done()
		cause <- context.Cause(ctx)
		return nil, ctx.Err()
	})
	client := newClient(t, nil)
	client.OnEvent = func(Event) { stream.Close() }
	if _, err := client.Run(t.Context(), stream); !errors.Is(err, ErrDisconnected) {
		t.Errorf("the CLI got %v, want ErrDisconnected", err)
	}
	if err := <-cause; !errors.Is(err, ErrDisconnected) {
		t.Errorf("the node got %v, want ErrDisconnected", err)
	}
}

func TestOversizedSecretIsRefused(t *testing.T) {
	client := newClient(t, nil)
	client.Request.Secrets = map[string][]byte{"key": make([]byte, MaxSecret+1)}
	if _, err := client.Run(t.Context(), connect(t, nil)); err == nil || err.Error() != `secret "key" exceeds the limit of 500 KB` {
		t.Errorf("got %v, want an error about the 500 KB limit", err)
	}
}

// recordedStream replays what a CLI has sent, and then stays open.
type recordedStream struct {
	io.Reader
	io.Writer
	io.Closer
}

// FuzzSelection checks that no description of files from a CLI names a path outside its match.
func FuzzSelection(f *testing.F) {
	f.Add([]byte(`[{"Path":".","Name":"a","Mode":2147484141},{"Path":"b","Mode":134218239,"Link":"/"}]`))
	f.Add([]byte(`[{"Path":".","Name":"..","Mode":2147484141}]`))
	f.Add([]byte(`[{"Path":".","Mode":2147484141},{"Path":"../b","Mode":2147484141}]`))
	f.Add([]byte(`[{"Path":".","Digest":"../../x"}]`))
	f.Fuzz(func(t *testing.T, batch []byte) {
		var sent bytes.Buffer
		cli := newConn(&sent)
		cli.writeJSON(frameRequest, Request{Version: version})
		cli.write(frameFiles, batch, false)
		cli.write(frameEnd, nil, true)
		idle, _ := io.Pipe()
		Serve(t.Context(), recordedStream{io.MultiReader(&sent, idle), io.Discard, idle}, func(ctx context.Context, s *Session) (*cluster.PushedImage, error) {
			files, err := s.Select(ctx, ".", buildcontext.Query{})
			for _, file := range files {
				if !filepath.IsLocal("x/"+file.Name) || !filepath.IsLocal(file.Path) || file.Name == ".." || file.Mode.IsRegular() && strings.ContainsAny(file.Digest, "./") {
					text, _ := json.Marshal(file)
					t.Errorf("accepted %s", text)
				}
			}
			return nil, err
		})
	})
}
