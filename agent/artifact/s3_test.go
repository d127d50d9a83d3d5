package artifact

import (
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// newBucket serves the bucket "shop" to the key K, with two objects per list page.
func newBucket(t *testing.T, objects map[string]string) *httptest.Server {
	names := []string{}
	for name := range objects {
		names = append(names, name)
	}
	slices.Sort(names)
	server := httptest.NewServer(http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 Credential=K/") {
			to.Header().Set("X-Amz-Bucket-Region", "eu-west-1")
			to.WriteHeader(http.StatusForbidden)
			return
		}
		if r.URL.Path != "/shop" {
			content, there := objects[strings.TrimPrefix(r.URL.Path, "/shop/")]
			if !there {
				to.WriteHeader(http.StatusNotFound)
			}
			fmt.Fprint(to, content)
			return
		}
		prefix, after, listed := r.FormValue("prefix"), r.FormValue("continuation-token"), 0
		fmt.Fprint(to, "<ListBucketResult><EncodingType>url</EncodingType>")
		defer fmt.Fprint(to, "</ListBucketResult>")
		for _, name := range names {
			if !strings.HasPrefix(name, prefix) || name <= after {
				continue
			}
			fmt.Fprintf(to, "<Contents><Key>%s</Key></Contents>", url.QueryEscape(name))
			if listed++; listed == 2 {
				fmt.Fprintf(to, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", html.EscapeString(name))
				return
			}
		}
	}))
	t.Cleanup(server.Close)
	return server
}

func TestS3Fetch(t *testing.T) {
	server := newBucket(t, map[string]string{"a b+c.txt": "1", "conf/": "", "conf/a&b": "2", "conf/b/c": "3", "conf/d": "4", "conf/e": "5", "confused": "6", "bad/../../x": "7"})
	var w *harness
	fetch := func(path, key string) error {
		w = newHarness(t)
		w.config.Allow = allowOnly(server)
		return New(w.config).Fetch(t.Context(), cluster.Artifact{GetterSource: "s3::" + server.URL + path, GetterOptions: map[string]string{"aws_access_key_id": key, "aws_access_key_secret": "open sesame"}}, w.place, nil)
	}
	prefixErr := []string{"local/a&b=2", "local/b/c=3", "local/d=4", "local/e=5"}
	for path, want := range map[string][]string{
		"/shop/a%20b+c.txt": {"local/a b+c.txt=1"},
		"/shop/conf":        prefixErr,
		"/shop/conf/":       prefixErr,
	} {
		if err := fetch(path, "K"); err != nil {
			t.Errorf("%s: %v", path, err)
		}
		w.expectFiles(want...)
	}
	w.expectError(fetch("/shop/conf", "other"), "denied access (403 Forbidden)", `region = "eu-west-1"`)
	w.expectError(fetch("/shop/none", "K"), "file not found")
	w.expectError(fetch("/shop/none/", "K"), "no object with that name")
	w.expectError(fetch("/shop/bad/", "K"), "escapes the archive")
}
