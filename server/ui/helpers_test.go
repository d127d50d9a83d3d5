package ui

import (
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// testUI is the UI in front of a fake API.
type testUI struct {
	t         *testing.T
	page      http.Handler
	responses map[string]any // by method and path; a string is sent as is, an error fails, a function gets the body

	mu       sync.Mutex
	requests []string          // method, path and token of each request
	sent     map[string]string // the latest query and body, by method and path
}

func newTestUI(t *testing.T) *testUI {
	w := &testUI{t: t, responses: map[string]any{}, sent: map[string]string{}}
	w.page = New(Config{API: w, Logger: slog.New(slog.DiscardHandler)})
	return w
}

// ServeHTTP implements the fake API.
func (test *testUI) ServeHTTP(rw http.ResponseWriter, hr *http.Request) {
	token := hr.Header.Get(api.HeaderToken)
	body, _ := io.ReadAll(hr.Body)
	test.mu.Lock()
	test.sent[hr.Method+" "+hr.URL.Path] = hr.URL.RawQuery + " " + string(body)
	test.requests = append(test.requests, strings.TrimSpace(hr.Method+" "+hr.URL.Path+" "+token))
	test.mu.Unlock()
	response, known := test.responses[hr.Method+" "+hr.URL.Path]
	if !known {
		response = cluster.Errorf(cluster.CodeNotFound, "nothing here")
	}
	rw.Header().Set(api.HeaderKnownLeader, "true")
	switch response := response.(type) {
	case error:
		rw.Header().Set(cluster.HeaderError, string(cluster.CodeOf(response)))
		rw.WriteHeader(cluster.CodeOf(response).Status())
		io.WriteString(rw, response.Error())
	case http.HandlerFunc:
		response(rw, hr)
	case string:
		io.WriteString(rw, response)
	case func(string) any:
		json.NewEncoder(rw).Encode(response(string(body)))
	default:
		json.NewEncoder(rw).Encode(response)
	}
}

func (test *testUI) wasRequested(what string) bool {
	test.mu.Lock()
	defer test.mu.Unlock()
	return slices.Contains(test.requests, what)
}

// get requests a page.
func (test *testUI) get(path string, headers ...string) *httptest.ResponseRecorder {
	return test.send(httptest.NewRequest(http.MethodGet, path, nil), headers)
}

// post submits a form.
func (test *testUI) post(path string, form url.Values, headers ...string) *httptest.ResponseRecorder {
	hr := httptest.NewRequest(http.MethodPost, path, strings.NewReader(form.Encode()))
	hr.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return test.send(hr, headers)
}

func (test *testUI) send(hr *http.Request, headers []string) *httptest.ResponseRecorder {
	for i := 0; i < len(headers); i += 2 {
		hr.Header.Set(headers[i], headers[i+1])
	}
	rw := httptest.NewRecorder()
	test.page.ServeHTTP(rw, hr)
	return rw
}

var sameOriginHeaders = []string{"Sec-Fetch-Site", "same-origin"}

// hostileText would be markup, script or template syntax if it were not escaped.
const hostileText = `"'></title></script><img src=x onerror=alert(1)>{{.}}` + "\u202e`&amp;"

// filled returns a T with hostileText in each free-form string and one element in each list.
func filled[T any]() T {
	var value T
	fill(reflect.ValueOf(&value).Elem(), 0)
	return value
}

func fill(v reflect.Value, depth int) {
	if depth > 9 || v.Type() == reflect.TypeFor[time.Time]() || v.Type() == reflect.TypeFor[cluster.ID]() {
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(hostileText)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), depth+1)
	case reflect.Slice:
		if v.Type().Elem().Kind() != reflect.Uint8 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			fill(v.Index(0), depth+1)
		}
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, depth+1)
		fill(value, depth+1)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		for i := range v.NumField() {
			if visibleToTemplates(v.Type().Field(i)) {
				fill(v.Field(i), depth+1)
			}
		}
	}
}

// visibleToTemplates reports whether templates can see the field or its embedded fields.
func visibleToTemplates(f reflect.StructField) bool {
	return f.IsExported() || f.Anonymous && f.Type.Kind() == reflect.Struct
}
