// Package buckettest provides a fake S3 server for tests. It keeps objects in memory and verifies
// request signatures.
package buckettest

import (
	"bytes"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"html"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/bucket"
)

// The bucket name and credentials of the server.
const (
	Bucket = "shop"
	ID     = "K"
	Secret = "open sesame"
)

// Server is a fake S3 server.
type Server struct {
	*httptest.Server
	mu      sync.Mutex
	objects map[string][]byte
	parts   map[string]map[int][]byte // by upload ID
	uploads int
	refuse  func(*http.Request) int // returns a status to fail with, or 0
}

// New starts a server that stops when the test ends.
func New(t testing.TB) *Server {
	s := &Server{objects: map[string][]byte{}, parts: map[string]map[int][]byte{}}
	s.Server = httptest.NewServer(s)
	t.Cleanup(s.Server.Close)
	return s
}

// Setting returns the value of an AWS environment variable for a client of the server.
func (s *Server) Setting(name string) string {
	return map[string]string{"AWS_ENDPOINT_URL": s.URL, "AWS_ACCESS_KEY_ID": ID, "AWS_SECRET_ACCESS_KEY": Secret, "AWS_REGION": "home-1"}[name]
}

// Refuse makes the server fail each request for which statusFor returns a non-zero status.
func (s *Server) Refuse(statusFor func(*http.Request) int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refuse = statusFor
}

// Objects returns a copy of the map of stored objects.
func (s *Server) Objects() map[string][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.objects)
}

// Put stores an object, or deletes it if text is nil.
func (s *Server) Put(name string, text []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.objects[name] = text; text == nil {
		delete(s.objects, name)
	}
}

// Unfinished returns the number of multipart uploads that were neither completed nor aborted.
func (s *Server) Unfinished() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.parts)
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refuse != nil {
		if status := s.refuse(r); status != 0 {
			writeError(w, status, "Please reduce your request rate.")
			return
		}
	}
	if sum, want := md5.Sum(body), r.Header.Get("Content-Md5"); want != "" && want != base64.StdEncoding.EncodeToString(sum[:]) {
		writeError(w, http.StatusBadRequest, "The Content-MD5 you specified did not match what we received.")
		return
	}
	if !hasValidSignature(r, body) {
		writeError(w, http.StatusForbidden, "The request signature we calculated does not match.")
		return
	}
	name, inside := strings.CutPrefix(r.URL.Path, "/"+Bucket)
	name = strings.TrimPrefix(name, "/")
	if !inside {
		writeError(w, http.StatusNotFound, "The specified bucket does not exist.")
		return
	}
	s.handle(w, r, name, body)
}

func (s *Server) handle(w http.ResponseWriter, r *http.Request, name string, body []byte) {
	q := r.URL.Query()
	upload := q.Get("uploadId")
	switch {
	case name == "":
		s.list(w, q)
	case r.Method == http.MethodPost && q.Has("uploads"):
		s.uploads++
		id := fmt.Sprintf("u/%d+", s.uploads)
		s.parts[id] = map[int][]byte{}
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><UploadId>%s</UploadId></InitiateMultipartUploadResult>", id)
	case upload != "" && s.parts[upload] == nil:
		writeError(w, http.StatusNotFound, "The specified upload does not exist.")
	case upload != "" && r.Method == http.MethodPut:
		number, _ := strconv.Atoi(q.Get("partNumber"))
		s.parts[upload][number] = body
		w.Header().Set("ETag", etag(body))
	case upload != "" && r.Method == http.MethodDelete:
		delete(s.parts, upload)
		w.WriteHeader(http.StatusNoContent)
	case upload != "":
		s.complete(w, name, upload, body)
	case r.Method == http.MethodPut:
		s.objects[name] = body
	case r.Method == http.MethodDelete:
		delete(s.objects, name)
		w.WriteHeader(http.StatusNoContent)
	default:
		text, ok := s.objects[name]
		if !ok {
			writeError(w, http.StatusNotFound, "The specified key does not exist.")
			return
		}
		w.Header().Set("ETag", etag(text))
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(text))
	}
}

func (s *Server) complete(w http.ResponseWriter, name, upload string, body []byte) {
	var request struct {
		Part []struct {
			PartNumber int
			ETag       string
		}
	}
	if err := xml.Unmarshal(body, &request); err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	var whole []byte
	for _, p := range request.Part {
		part := s.parts[upload][p.PartNumber]
		if strings.Trim(etag(part), `"`) != strings.Trim(p.ETag, `"`) {
			fmt.Fprint(w, "<Error><Message>One or more of the specified parts could not be found.</Message></Error>") // with status 200, like Amazon S3
			return
		}
		whole = append(whole, part...)
	}
	s.objects[name] = whole
	delete(s.parts, upload)
	fmt.Fprintf(w, "<CompleteMultipartUploadResult><Bucket>%s</Bucket></CompleteMultipartUploadResult>", Bucket)
}

// list returns two objects per page.
func (s *Server) list(w http.ResponseWriter, q url.Values) {
	fmt.Fprint(w, "<ListBucketResult><EncodingType>url</EncodingType>")
	defer fmt.Fprint(w, "</ListBucketResult>")
	listed := 0
	for _, name := range slices.Sorted(maps.Keys(s.objects)) {
		if !strings.HasPrefix(name, q.Get("prefix")) || name <= q.Get("continuation-token") {
			continue
		}
		fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size></Contents>", url.QueryEscape(name), len(s.objects[name]))
		if listed++; listed == 2 {
			fmt.Fprintf(w, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", html.EscapeString(name))
			return
		}
	}
}

func etag(part []byte) string { return fmt.Sprintf("%q", fmt.Sprintf("%x", md5.Sum(part))) }

func writeError(w http.ResponseWriter, status int, message string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<?xml version=\"1.0\"?>\n<Error><Code>X</Code><Message>%s</Message></Error>", message)
}

// hasValidSignature reports whether the request and its body are signed with the server's
// credentials.
func hasValidSignature(r *http.Request, body []byte) bool {
	at, err := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date"))
	sum := sha256.Sum256(body)
	if err != nil || r.Header.Get("X-Amz-Content-Sha256") != hex.EncodeToString(sum[:]) {
		return false
	}
	_, rest, _ := strings.Cut(r.Header.Get("Authorization"), "SignedHeaders=")
	names, _, _ := strings.Cut(rest, ",")
	resigned := &http.Request{Method: r.Method, URL: &url.URL{Host: r.Host, Path: r.URL.Path, RawQuery: r.URL.RawQuery}, Header: http.Header{}}
	for _, name := range strings.Split(names, ";") {
		if name != "host" {
			resigned.Header.Set(name, r.Header.Get(name))
		}
	}
	(&bucket.Keys{Host: r.Host, Region: "home-1", ID: ID, Secret: Secret}).Sign(resigned, at)
	return resigned.Header.Get("Authorization") == strings.ReplaceAll(r.Header.Get("Authorization"), ", ", ",")
}
