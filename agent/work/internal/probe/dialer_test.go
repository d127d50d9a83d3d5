package probe

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestEveryKindOfCheckUsesTheContextsDialer(t *testing.T) {
	ctx := WithDialer(t.Context(), func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("own dialer") })
	for _, c := range []cluster.Check{{Type: cluster.CheckTCP}, {Type: cluster.CheckGRPC}, {Type: cluster.CheckHTTP},
		{Type: cluster.CheckHTTP, Protocol: "https"}} {
		for _, run := range []func(context.Context, cluster.Check, string) (string, int, string){Run, RunForTask} {
			if _, _, output := run(ctx, c, "127.0.0.1:0"); !strings.Contains(output, "own dialer") {
				t.Errorf("%s %s: output = %q", c.Type, c.Protocol, output)
			}
		}
	}
}
