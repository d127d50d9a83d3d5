package bucket_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cluster/cluster/agent/bucket"
	"github.com/cluster/cluster/agent/bucket/buckettest"
	"github.com/cluster/cluster/cluster"
)

func open(t *testing.T, s *buckettest.Server, secret string) *bucket.Bucket {
	t.Helper()
	b, err := bucket.Open(bucket.Config{Name: buckettest.Bucket, Endpoint: s.URL, Region: "home-1", ID: buckettest.ID, Secret: secret})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	return b
}

func TestUploadAndDownloadAnySize(t *testing.T) {
	s := buckettest.New(t)
	b := open(t, s, buckettest.Secret)
	large := bytes.Repeat([]byte("0123456789abcdef"), 35<<20/16) // three parts
	for name, text := range map[string][]byte{"a b/empty": {}, "a b/small+": []byte("x"), "a b/large": large, "other": []byte("y")} {
		to := b.Create(t.Context(), name)
		if _, err := io.Copy(to, struct{ io.Reader }{bytes.NewReader(text)}); err != nil {
			t.Fatal(err)
		}
		if err := to.Close(); err != nil {
			t.Fatal(err)
		}
		from, err := b.Get(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		back, err := io.ReadAll(from)
		from.Close()
		if err != nil || !bytes.Equal(back, text) {
			t.Errorf("%s: downloaded %d bytes, want %d: %v", name, len(back), len(text), err)
		}
	}
	names, err := b.Names(t.Context(), "a b/")
	if err != nil || strings.Join(names, ",") != "a b/empty,a b/large,a b/small+" {
		t.Errorf("names: %q, %v; want the three uploaded objects", names, err)
	}
	for range 2 {
		if err := b.Remove(t.Context(), "a b/large"); err != nil {
			t.Error(err)
		}
	}
	if _, err := b.Get(t.Context(), "a b/large"); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("read a removed object: error = %v, want not found", err)
	}
}

func TestBusyStoreIsRetried(t *testing.T) {
	s := buckettest.New(t)
	b := open(t, s, buckettest.Secret)
	var requests atomic.Int32
	s.Refuse(func(*http.Request) int {
		if requests.Add(1) == 1 {
			return http.StatusServiceUnavailable
		}
		return 0
	})
	if err := b.Create(t.Context(), "x").Close(); err != nil || requests.Load() != 2 {
		t.Errorf("after %d requests: %v, want success after 2", requests.Load(), err)
	}
}

func TestStoreErrorsAreExplained(t *testing.T) {
	s := buckettest.New(t)
	to := open(t, s, "wrong").Create(t.Context(), "x")
	if err := to.Close(); cluster.CodeOf(err) != cluster.CodeForbidden || !strings.Contains(err.Error(), "denied access to key K: The request signature") {
		t.Errorf("with a wrong key: %v, want a permission error", err)
	}
	for _, c := range []bucket.Config{{Name: ""}, {Name: "a b"}, {Name: "a", Endpoint: "minio:9000"}, {Name: "a", Endpoint: "ftp://x"},
		{Name: "a", AddressingStyle: "dns"}, {Name: "a", ID: "K"}} {
		if _, err := bucket.Open(c); cluster.CodeOf(err) != cluster.CodeInvalid {
			t.Errorf("%+v: %v, want an invalid configuration error", c, err)
		}
	}
}

func TestAbortedUploadLeavesNothing(t *testing.T) {
	s := buckettest.New(t)
	to := open(t, s, buckettest.Secret).Create(t.Context(), "x")
	if _, err := to.Write(make([]byte, 17<<20)); err != nil {
		t.Fatal(err)
	}
	if s.Unfinished() != 1 {
		t.Error("no multipart upload is in progress during the write")
	}
	to.Abort()
	if s.Unfinished() != 0 || len(s.Objects()) != 0 {
		t.Error("the aborted upload left parts or objects")
	}
}

func TestInstanceRoleIsUsedOnlyIfEnabled(t *testing.T) {
	for _, name := range []string{"AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"} {
		t.Setenv(name, "") // these select other sources of credentials
	}
	var requests atomic.Int32
	metadata := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1); strings.HasSuffix(r.URL.Path, "/backup") {
			fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": %q, "Token": "t", "Expiration": "2200-01-01T00:00:00Z"}`, buckettest.ID, buckettest.Secret)
		} else {
			fmt.Fprint(w, "backup") // the session token, and the role's name
		}
	}))
	defer metadata.Close()
	s := buckettest.New(t)
	for _, enabled := range []bool{false, true} {
		b, err := bucket.Open(bucket.Config{Name: buckettest.Bucket, Endpoint: s.URL, Region: "home-1", InstanceRole: enabled, MetadataEndpoint: metadata.URL})
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		if err := upload(t, b, "x", nil); (err == nil) != enabled || (requests.Load() > 0) != enabled {
			t.Errorf("enabled: %v: %d metadata requests, %v; want requests and success only if enabled", enabled, requests.Load(), err)
		}
	}
}

func TestEndpointMistakesAreExplained(t *testing.T) {
	store := buckettest.New(t)
	for endpoint, want := range map[string]string{
		strings.Replace(store.URL, "://", "://key:s3cr3t@", 1): "AWS_SECRET_ACCESS_KEY",
		strings.Replace(store.URL, "http:", "https:", 1):       "start AWS_ENDPOINT_URL with http://",
	} {
		b, err := bucket.Open(bucket.Config{Name: buckettest.Bucket, Endpoint: endpoint})
		if err == nil {
			_, err = b.Names(t.Context(), "")
			b.Close()
		}
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cr3t") {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
