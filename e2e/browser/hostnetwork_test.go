package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"testing"

	"github.com/chromedp/cdproto/security"
)

// TestRequestSurvivesHostNetworkChange checks the test setup: other tests add and remove network
// interfaces, and a browser that noticed would abort its requests with ERR_NETWORK_CHANGED.
func TestRequestSurvivesHostNetworkChange(t *testing.T) {
	p := open(t, desktop)
	if _, err := exec.LookPath("busybox"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and busybox")
	}
	// Unlike ip, ifconfig needs no netlink socket, which TestWebUI denies to this process.
	const changeAddresses = `for i in $(seq 20); do
		busybox ifconfig "$0" 127.77.0.$i netmask 255.255.255.255
		busybox ifconfig "$0" down
	done`
	site := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/" {
			return
		}
		if out, err := exec.Command("sh", "-ec", changeAddresses, fmt.Sprintf("lo:%d", os.Getpid())).CombinedOutput(); err != nil {
			t.Errorf("change the host's addresses: %v\n%s", err, out)
		}
		fmt.Fprint(w, "complete response")
	}))
	site.EnableHTTP2 = true // Chromium closes HTTP/2 connections even if they are in use
	site.StartTLS()
	defer site.Close()

	p.do(call(security.SetIgnoreCertificateErrors, security.SetIgnoreCertificateErrorsParams{Ignore: true}))
	p.load(site.URL)
	p.see("complete response")
}
