package link

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// errorResponder is a node that answers every request with one error.
type errorResponder struct {
	status int
	code   cluster.Code
}

func (e errorResponder) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: e.status, Header: http.Header{cluster.HeaderError: {string(e.code)}}, Body: http.NoBody}, nil
}

func TestForwardedErrorsHaveTheStatusOfThisVersion(t *testing.T) {
	for sent, want := range map[errorResponder]int{
		{500, cluster.CodeRejected}:    400,
		{500, cluster.CodeConflict}:    400,
		{409, cluster.CodeConflict}:    409,
		{500, cluster.CodeInternal}:    500,
		{500, cluster.CodeUnavailable}: 500,
		{501, cluster.CodeUnavailable}: 501,
	} {
		d, w := &Dialer{http: new(http.Transport)}, httptest.NewRecorder()
		d.http.RegisterProtocol("https", sent)
		err := d.Forward(cluster.ID{1}, w, httptest.NewRequest("GET", "/v1/jobs", nil))
		status, code := w.Code, cluster.Code(w.Header().Get(cluster.HeaderError))
		if err != nil {
			status, code = cluster.StatusOf(err), cluster.CodeOf(err)
		}
		if status != want || code != sent.code {
			t.Errorf("%+v: status %d, code %q; want %d and the same code", sent, status, code, want)
		}
	}
}

func TestTimeoutsGrowWithTheCluster(t *testing.T) {
	if got := NewDialer(DialerConfig{}).scaled(time.Second); got != time.Second {
		t.Errorf("without a cluster size: %v, want 1s", got)
	}
	for nodes, want := range map[int]time.Duration{0: time.Second, 999: time.Second, 1000: 2 * time.Second, 5000: 10 * time.Second} {
		if got := NewDialer(DialerConfig{ClusterSize: func() int { return nodes }}).scaled(time.Second); got != want {
			t.Errorf("%d nodes: %v, want %v", nodes, got, want)
		}
	}
}

func TestHeartbeatIntervalGrowsWithTheCluster(t *testing.T) {
	for nodes, want := range map[int]time.Duration{0: time.Second, 1999: time.Second, 5003: 5 * time.Second} {
		if got, _ := NewDialer(DialerConfig{ClusterSize: func() int { return nodes }}).HeartbeatTimes(); got != want {
			t.Errorf("%d nodes: %v, want %v", nodes, got, want)
		}
	}
}
