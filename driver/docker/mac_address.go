// This file implements the mac_address option for containers in Docker networks.

package docker

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"
	"github.com/moby/moby/client/pkg/versions"
)

// parseMAC parses the address of an Ethernet interface. It returns nil for "".
func parseMAC(text string) (net.HardwareAddr, error) {
	if text == "" {
		return nil, nil
	}
	address, err := net.ParseMAC(text)
	if err != nil || len(address) != 6 || address[0]&1 != 0 || slices.Max(address) == 0 {
		return nil, fmt.Errorf(`%q must be a unicast MAC address, such as "02:00:00:00:00:01"`, text)
	}
	return address, nil
}

// setMACAddress sets the address of a container that has its own interface in a Docker network. The
// agent sets that of an allocation's network.
func setMACAddress(c taskConfig, create *client.ContainerCreateOptions) {
	address, _ := parseMAC(c.MACAddress) // decodeTask has validated it
	mode := container.NetworkMode(c.NetworkMode)
	if address == nil || mode == "host" || mode.IsNone() || mode.IsContainer() {
		return
	}
	if mode == "" || mode.IsDefault() {
		create.HostConfig.NetworkMode = defaultNetwork
	}
	create.NetworkingConfig = &network.NetworkingConfig{EndpointsConfig: map[string]*network.EndpointSettings{
		string(create.HostConfig.NetworkMode): {MacAddress: network.HardwareAddr(address)},
	}}
}

// createContainer creates a container. Engines before version 25 (API 1.44) ignore the MAC address of
// an endpoint, and read it from a field that the client library lacks.
func (e *engine) createContainer(ctx context.Context, o client.ContainerCreateOptions) (client.ContainerCreateResult, error) {
	api := e.api()
	if o.NetworkingConfig == nil || !versions.LessThan(api.ClientVersion(), "1.44") {
		return api.ContainerCreate(ctx, o)
	}
	address := o.NetworkingConfig.EndpointsConfig[string(o.HostConfig.NetworkMode)].MacAddress
	body, err := json.Marshal(struct {
		container.CreateRequest
		MacAddress string
	}{container.CreateRequest{Config: o.Config, HostConfig: o.HostConfig}, address.String()})
	if err != nil {
		return client.ContainerCreateResult{}, err
	}
	target := "http://" + client.DummyHost + "/v" + api.ClientVersion() + "/containers/create?name=" + url.QueryEscape(o.Name)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(body))
	if err != nil {
		return client.ContainerCreateResult{}, err
	}
	req.Header.Set("Content-Type", "application/json")
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return api.Dialer()(ctx) }
	resp, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return client.ContainerCreateResult{}, err
	}
	defer resp.Body.Close()
	return decodeCreateResponse(resp)
}

// decodeCreateResponse returns the result of a create request, with the error classes of the client
// library.
func decodeCreateResponse(resp *http.Response) (client.ContainerCreateResult, error) {
	var result struct {
		container.CreateResponse
		Message string
	}
	err := json.NewDecoder(resp.Body).Decode(&result)
	switch resp.StatusCode {
	case http.StatusCreated:
		return client.ContainerCreateResult{ID: result.ID, Warnings: result.Warnings}, err
	case http.StatusBadRequest:
		err = errdefs.ErrInvalidArgument.WithMessage(result.Message)
	case http.StatusNotFound:
		err = errdefs.ErrNotFound.WithMessage(result.Message)
	case http.StatusConflict:
		err = errdefs.ErrConflict.WithMessage(result.Message)
	default:
		err = fmt.Errorf("create container: %s: %s", resp.Status, result.Message)
	}
	return client.ContainerCreateResult{}, err
}
