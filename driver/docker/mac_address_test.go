package docker

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
)

func TestMACAddressIsSentWhereTheEngineReadsIt(t *testing.T) {
	for version, want := range map[string]string{"1.41": `},"MacAddress":"02:00:00:00:00:01"}`, "1.44": `"EndpointsConfig":{"bridge":{`} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Api-Version", version)
			if r.Method != http.MethodPost {
				return
			}
			if body, _ := io.ReadAll(r.Body); !strings.Contains(string(body), want) || !strings.Contains(string(body), "02:00:00:00:00:01") {
				t.Errorf("API %s received %s, want the MAC address in %s", version, body, want)
			}
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusConflict)
			io.WriteString(w, `{"message": "the name is in use"}`)
		}))
		defer server.Close()
		e, err := newEngine(Options{Endpoint: "tcp://" + server.Listener.Addr().String()}, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		create := client.ContainerCreateOptions{Name: "web", Config: &container.Config{Image: "web"}, HostConfig: new(container.HostConfig)}
		setMACAddress(taskConfig{MACAddress: "02:00:00:00:00:01"}, &create)
		err = e.call(t.Context(), func(ctx context.Context) error {
			_, err := e.createContainer(ctx, create)
			return err
		})
		if !isConflict(err) || !strings.Contains(err.Error(), "the name is in use") {
			t.Errorf("API %s: %v, want a conflict", version, err)
		}
	}
}
