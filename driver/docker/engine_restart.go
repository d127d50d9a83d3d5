// This file tells whether a restart of Docker Engine stopped a container.

package docker

import (
	"context"
	"errors"
	"time"

	"github.com/moby/moby/client"
)

// restartedSince reports whether the engine has started since then. It fails only if the engine is
// unavailable.
//
// The API has no start time, but an engine without running containers recreates its default network
// when it starts. An engine that is shutting down still serves open connections, so this uses a new
// one, which fails or, with socket activation, waits for the next engine.
func (e *engine) restartedSince(ctx context.Context, then time.Time) (bool, error) {
	fresh := &engine{open: e.open, timeout: e.timeout}
	if err := fresh.reconnect(nil); err != nil {
		return false, err
	}
	defer func() { fresh.api().Close() }()
	var found client.NetworkInspectResult
	err := fresh.call(ctx, func(ctx context.Context) (err error) {
		found, err = fresh.api().NetworkInspect(ctx, defaultNetwork, client.NetworkInspectOptions{})
		return err
	})
	if errors.Is(err, errUnavailable) {
		return false, err
	}
	isDocker := found.Network.Options["com.docker.network.bridge.default_bridge"] == "true" // not Podman
	return isDocker && found.Network.Created.After(then), nil
}
