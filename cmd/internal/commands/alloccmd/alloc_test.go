package alloccmd

import (
	"bytes"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
)

// Like the monitor, `alloc status` shows a failing check's HTTP status and not the start of the
// HTML page.
func TestAllocChecksShowHTTPStatus(t *testing.T) {
	var out bytes.Buffer
	printChecks((&cli.Output{Printer: termfmt.Printer{Out: &out}}), map[string]cluster.CheckStatus{"1": {Check: "path", Status: cluster.CheckFailure, StatusCode: 404, Output: "<!DOCTYPE HTML>\nno"}})
	if !strings.Contains(out.String(), "HTTP 404 Not Found") || strings.Contains(out.String(), "DOCTYPE") {
		t.Error(out.String())
	}
}
