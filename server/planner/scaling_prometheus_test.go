package planner

import (
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func newPrometheusClient(access PrometheusAccess) *prometheusClient {
	return &prometheusClient{access: access, plain: newMetricsClient(func(string) []netip.AddrPort { return nil })}
}

func TestPrometheusErrorsAndWarningsAreReported(t *testing.T) {
	const (
		failure = `{"status":"error","errorType":"bad_data","error":"1:5: parse error"}`
		result  = `{"status":"success","data":{"resultType":"vector","result":[%s]},"warnings":[%q]}`
		sample  = `{"value":[1,"4"]}`
	)
	for _, c := range []struct {
		status     int
		body, want string
	}{
		{400, failure, "query Prometheus: 1:5: parse error"},
		{422, failure, "query Prometheus: 1:5: parse error"},
		{503, failure, "query Prometheus: 1:5: parse error"},
		{503, "starting", "query Prometheus: it returned 503 Service Unavailable: starting"},
		{200, fmt.Sprintf(result, sample, "a store is down"), "4 Prometheus warns: a store is down"},
		{200, fmt.Sprintf(result, sample, "PromQL info: metric might not be a counter"), "4 "},
		{200, fmt.Sprintf(result, "", "a store is down"), "query Prometheus: the query returned 0 values: expected one, as from avg(…) or sum(…); Prometheus warns: a store is down"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			io.WriteString(w, c.body)
		}))
		metric, err := newPrometheusClient(PrometheusAccess{}).query(t.Context(), server.URL, "up")
		server.Close()
		got := fmt.Sprint(metric.Value, " ", metric.Partial)
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%d %s: %q, want %q", c.status, c.body, got, c.want)
		}
	}
}

func TestPrometheusHeadersAndCAApplyToTheirAddress(t *testing.T) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"error": "got %s"}`, r.Header.Get("Authorization"))
	})
	secure, other := httptest.NewUnstartedServer(handler), httptest.NewServer(handler)
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	defer other.Close()
	access := PrometheusAccess{Address: secure.URL + "/", CAFile: filepath.Join(t.TempDir(), "ca.pem"), HeadersFile: filepath.Join(t.TempDir(), "headers")}
	client, ca := newPrometheusClient(access), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
	for _, c := range []struct {
		address, headers string
		ca               []byte
		want             string
	}{
		{secure.URL, "# token\r\nAuthorization: Bearer one\r\n", ca, "got Bearer one"},
		{secure.URL, "authorization:Bearer two", ca, "got Bearer two"},
		{other.URL, "Authorization: Bearer two", ca, "got  (server.prometheus on the leader is for another address"},
		{secure.URL, "\nBearer a:b", ca, `headers_file: line 2 is not of the form "Name: value": check server.prometheus`},
		{secure.URL, "", nil, "ca_file has no PEM certificate"},
	} {
		for file, text := range map[string][]byte{access.CAFile: c.ca, access.HeadersFile: []byte(c.headers)} {
			if err := os.WriteFile(file, text, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := client.query(t.Context(), c.address, "up"); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v, want %q", err, c.want)
		}
	}
	if _, err := newPrometheusClient(PrometheusAccess{}).query(t.Context(), secure.URL, "up"); err == nil || !strings.Contains(err.Error(), "set server.prometheus.ca_file") {
		t.Errorf("without the CA: %v, want a hint at ca_file", err)
	}
}

func FuzzHeaderLines(f *testing.F) {
	for _, seed := range []string{"A: b\r\n#c\n", "a b: c", ":", "X-Scope-OrgID:1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		header, _ := parseHeaderLines(text)
		for name, values := range header {
			if name == "" || strings.ContainsAny(name, " :\n") || strings.Contains(strings.Join(values, ""), "\n") {
				t.Errorf("accepted an invalid header %q: %q", name, values)
			}
		}
	})
}
