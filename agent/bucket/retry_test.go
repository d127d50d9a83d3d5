package bucket_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/bucket"
	"github.com/cluster/cluster/agent/bucket/buckettest"
	"github.com/cluster/cluster/cluster"
)

// faultyNetwork handles a client's request. forward passes the request to the store.
type faultyNetwork func(r *http.Request, forward func() *http.Response) (*http.Response, error)

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// openThrough returns a client that reaches the store without sockets, so that it can run on a
// fake clock.
func openThrough(t *testing.T, s *buckettest.Server, network faultyNetwork) *bucket.Bucket {
	b := open(t, s, buckettest.Secret)
	b.Intercept(roundTripFunc(func(r *http.Request) (*http.Response, error) {
		return network(r, func() *http.Response {
			if r.Body == nil {
				r.Body = http.NoBody
			}
			w := httptest.NewRecorder()
			s.ServeHTTP(w, r)
			return w.Result()
		})
	}))
	return b
}

func errorResponse(status int, code, retryAfter string) (*http.Response, error) {
	text := fmt.Sprintf("<Error><Code>%s</Code><Message>%[1]s.</Message></Error>", code)
	return &http.Response{StatusCode: status, Header: http.Header{"Retry-After": {retryAfter}}, Body: io.NopCloser(strings.NewReader(text))}, nil
}

// cutAfter makes the response's body fail after n bytes.
func cutAfter(resp *http.Response, n int64) (*http.Response, error) {
	resp.Body = io.NopCloser(io.MultiReader(io.LimitReader(resp.Body, n), iotest.ErrReader(io.ErrUnexpectedEOF)))
	return resp, nil
}

func upload(t *testing.T, b *bucket.Bucket, name string, content []byte) error {
	to := b.Create(t.Context(), name)
	if _, err := to.Write(content); err != nil {
		return err
	}
	return to.Close()
}

func download(t *testing.T, b *bucket.Bucket, name string) ([]byte, error) {
	from, err := b.Get(t.Context(), name)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	return io.ReadAll(from)
}

// Each request of one multipart upload meets other faults.
func TestUploadSurvivesTransientFaults(t *testing.T) {
	s := buckettest.New(t)
	synctest.Test(t, func(t *testing.T) {
		attempts, throttledUntil := map[string]int{}, time.Time{}
		b := openThrough(t, s, func(r *http.Request, forward func() *http.Response) (*http.Response, error) {
			step := r.Method + r.URL.Query().Get("partNumber")
			if r.URL.Query().Has("uploads") {
				step = "create"
			}
			if r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "" {
				t.Error("a part has no Content-MD5, which Object Lock requires")
			}
			if time.Now().Before(throttledUntil) {
				t.Error("Retry-After was ignored")
			}
			attempts[step]++
			switch n := attempts[step]; {
			case step == "create" && n == 1:
				throttledUntil = time.Now().Add(45 * time.Second)
				return errorResponse(http.StatusServiceUnavailable, "SlowDown", "45")
			case step == "PUT1" && n == 1:
				return errorResponse(http.StatusBadRequest, "RequestTimeout", "")
			case step == "PUT2" && n == 1: // a stall
				<-r.Context().Done()
				return nil, r.Context().Err()
			case step == "PUT2" && n < 10:
				return nil, errors.New("connection refused")
			case step == "POST" && n == 1:
				return errorResponse(http.StatusOK, "InternalError", "")
			case step == "POST" && n == 2:
				forward()
				return nil, errors.New("the response is lost")
			}
			return forward(), nil
		})
		content := bytes.Repeat([]byte("0123456789abcdef"), 1<<20+1)
		if err := upload(t, b, "x", content); err != nil || !bytes.Equal(s.Objects()["x"], content) || s.Unfinished() > 0 {
			t.Errorf("after the attempts %v: %v, want a complete upload", attempts, err)
		}
	})
}

func TestRetriesAreLimited(t *testing.T) {
	s := buckettest.New(t)
	for status, want := range map[int]int{0: 5, 503: 10, 429: 10, 400: 1, 403: 1, 501: 1} {
		synctest.Test(t, func(t *testing.T) {
			attempts := 0
			b := openThrough(t, s, func(*http.Request, func() *http.Response) (*http.Response, error) {
				if attempts++; status == 0 {
					return nil, errors.New("connection refused")
				}
				return errorResponse(status, "Refused", "")
			})
			if err := upload(t, b, "x", nil); err == nil || !strings.Contains(strings.ToLower(err.Error()), "refused") || attempts != want {
				t.Errorf("status %d: %d attempts, want %d: %v", status, attempts, want, err)
			}
		})
	}
}

// Garage names its region only in the body of the error.
func TestWrongRegionIsExplained(t *testing.T) {
	b := openThrough(t, buckettest.New(t), func(*http.Request, func() *http.Response) (*http.Response, error) {
		const text = "<Error><Code>AuthorizationHeaderMalformed</Code><Message>wrong scope</Message><Region>garage</Region></Error>"
		return &http.Response{StatusCode: http.StatusBadRequest, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(text))}, nil
	})
	if err := upload(t, b, "x", nil); err == nil || !strings.Contains(err.Error(), "set AWS_REGION=garage") {
		t.Error(err)
	}
}

func TestDownloadResumes(t *testing.T) {
	s := buckettest.New(t)
	content := []byte(strings.Repeat("0123456789", 100))
	s.Put("x", content)
	for _, supportsRange := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			requests := int64(0)
			b := openThrough(t, s, func(r *http.Request, forward func() *http.Response) (*http.Response, error) {
				requests++
				if supportsRange {
					return cutAfter(forward(), 70)
				}
				return cutAfter(&http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Length": {"1000"}}, Body: io.NopCloser(bytes.NewReader(content))}, 70*requests)
			})
			if got, err := download(t, b, "x"); err != nil || !bytes.Equal(got, content) || requests != 15 {
				t.Errorf("Range supported: %v: %d bytes in %d requests: %v, want the whole content in 15 requests", supportsRange, len(got), requests, err)
			}
		})
	}
}

func TestDownloadFailsIfItCannotResume(t *testing.T) {
	s := buckettest.New(t)
	for want, interfere := range map[cluster.Code]func() (sent int64){
		cluster.CodeUnavailable: func() int64 { return 0 },
		cluster.CodeConflict:    func() int64 { s.Put("x", []byte("the next backup")); return 3 },
	} {
		s.Put("x", []byte("one backup"))
		synctest.Test(t, func(t *testing.T) {
			b := openThrough(t, s, func(r *http.Request, forward func() *http.Response) (*http.Response, error) {
				resp := forward()
				return cutAfter(resp, interfere())
			})
			if got, err := download(t, b, "x"); cluster.CodeOf(err) != want || errors.Is(err, io.ErrUnexpectedEOF) || len(got) > 3 {
				t.Errorf("%q, %v; want %v", got, err, want)
			}
		})
	}
}

func TestListingThatRepeatsFails(t *testing.T) {
	b := openThrough(t, buckettest.New(t), func(*http.Request, func() *http.Response) (*http.Response, error) {
		const page = "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken></ListBucketResult>"
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(page))}, nil
	})
	if _, err := b.Names(t.Context(), ""); err == nil || !strings.Contains(err.Error(), "does not continue a listing") {
		t.Error(err)
	}
}

func TestRequestsUseConfiguredAddress(t *testing.T) {
	for want, c := range map[string]bucket.Config{
		"https://shop.s3.xx-new-9.amazonaws.com/a%20b%2Bc":   {Name: "shop", Region: "xx-new-9"},
		"https://s3.us-east-1.amazonaws.com/s.hop/a%20b%2Bc": {Name: "s.hop"},
		"http://store.test:9000/storage/s3/b/a%20b%2Bc":      {Name: "b", Endpoint: "http://store.test:9000/storage/s3/"},
		"https://shop.store.test/a%20b%2Bc":                  {Name: "shop", Endpoint: "https://store.test", AddressingStyle: "virtual"},
	} {
		b, err := bucket.Open(c)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		b.Intercept(roundTripFunc(func(r *http.Request) (*http.Response, error) {
			got = r.URL.String()
			return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: http.NoBody}, nil
		}))
		if err := b.Remove(t.Context(), "a b+c"); err != nil || got != want {
			t.Errorf("%s, %v; want %s", got, err, want)
		}
	}
}
