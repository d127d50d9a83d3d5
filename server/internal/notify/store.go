// This file stores channels and their delivery state in meta keys.

package notify

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Sealer encrypts secrets for the state, so that only servers can read them.
type Sealer interface {
	SealSecret(purpose string, secret []byte) ([]byte, error)
	OpenSecret(purpose string, sealed []byte) ([]byte, error)
}

// storedChannel is the value of a key with metakey.ChannelPrefix.
type storedChannel struct {
	api.ChannelSettings
	Receiver string
	Sealed   []byte // api.ChannelCredentials

	name string
}

// deliveryState is the value of a key with metakey.DeliveryPrefix.
type deliveryState struct {
	// Open has the problems whose start was announced, without their details. Here CausedBy means
	// that the problem's end is announced with that of its cause.
	Open  map[string]api.Problem `json:",omitempty"`
	Queue []api.Notification     `json:",omitempty"` // oldest first

	Dropped      int       `json:",omitempty"`
	LastDelivery time.Time `json:",omitzero"`
	Error        string    `json:",omitempty"`
	FailingSince time.Time `json:",omitzero"`
	NextAttempt  time.Time `json:",omitzero"` // only for display
}

func credentialsPurpose(name string) string { return "notification channel: " + name }

// storedChannels returns the channels by name. It omits those of a newer version that it cannot read.
func storedChannels(sn *state.Snapshot) (all []storedChannel) {
	for key, value := range sn.Metas(metakey.ChannelPrefix) {
		c := storedChannel{name: strings.TrimPrefix(key, metakey.ChannelPrefix)}
		if json.Unmarshal(value, &c) == nil {
			all = append(all, c)
		}
	}
	return all
}

// readDelivery returns a channel's delivery state. It starts over if that cannot be read.
func readDelivery(sn *state.Snapshot, name string) (d deliveryState) {
	if json.Unmarshal(sn.Meta(metakey.DeliveryPrefix+name), &d) != nil {
		return deliveryState{}
	}
	return d
}

// swapDelivery returns the swap that applies change to a channel's delivery state.
func swapDelivery(sn *state.Snapshot, name string, change func(*deliveryState)) (state.MetaSwap, error) {
	d := readDelivery(sn, name)
	change(&d)
	text, err := json.Marshal(d)
	return state.MetaSwap{Key: metakey.DeliveryPrefix + name, Old: sn.Meta(metakey.DeliveryPrefix + name), New: text}, err
}

// open decrypts the channel's credentials.
func (c storedChannel) open(sealer Sealer) (api.ChannelRequest, error) {
	opened := api.ChannelRequest{ChannelSettings: c.ChannelSettings}
	text, err := sealer.OpenSecret(credentialsPurpose(c.name), c.Sealed)
	if err == nil {
		err = json.Unmarshal(text, &opened.ChannelCredentials)
	}
	if err != nil {
		return opened, fmt.Errorf("decrypt the channel's credentials: %w", err)
	}
	return opened, nil
}

// Channels returns the channels with their status, sorted by name.
func Channels(sn *state.Snapshot) []api.Channel {
	all := []api.Channel{}
	for _, c := range storedChannels(sn) {
		d := readDelivery(sn, c.name)
		all = append(all, api.Channel{Name: c.name, ChannelSettings: c.ChannelSettings, Receiver: c.Receiver,
			LastDelivery: d.LastDelivery, Queued: len(d.Queue), Dropped: d.Dropped, Error: d.Error, FailingSince: d.FailingSince, NextAttempt: d.NextAttempt})
	}
	return all
}

// Put returns the swaps that store a channel. A channel that it replaces passes on its announced
// problems and its undelivered messages.
func Put(sn *state.Snapshot, sealer Sealer, name string, c api.ChannelRequest, replace bool) ([]state.MetaSwap, error) {
	fail := func(code cluster.Code, err error) ([]state.MetaSwap, error) {
		return nil, cluster.Errorf(code, "add notification channel %.64q: %w", name, err)
	}
	if !cluster.IsName(name, "-_") {
		return fail(cluster.CodeInvalid, fmt.Errorf("the name must be 1 to %d letters, digits, dashes and underscores", cluster.MaxNameLength))
	}
	if text, err := json.Marshal(c); err != nil || len(text) > maxChannelSize {
		return fail(cluster.CodeTooLarge, fmt.Errorf("its settings exceed the limit of %d KB", maxChannelSize>>10))
	}
	if err := normalize(&c); err != nil {
		return fail(cluster.CodeInvalid, err)
	}
	old := sn.Meta(metakey.ChannelPrefix + name)
	switch {
	case old != nil && !replace:
		return fail(cluster.CodeRejected, errors.New("it exists: use another name, or -replace"))
	case old == nil && len(storedChannels(sn)) >= maxChannels:
		return fail(cluster.CodeRejected, fmt.Errorf("the limit is %d channels: remove one first", maxChannels))
	}
	text, err := encodeChannel(sealer, name, c)
	if err != nil {
		return nil, err
	}
	delivery, err := swapDelivery(sn, name, func(d *deliveryState) {
		if old == nil || c.Type == api.ChannelHeartbeat {
			*d = deliveryState{}
		}
		d.clearError()
	})
	return []state.MetaSwap{{Key: metakey.ChannelPrefix + name, Old: old, New: text}, delivery}, err
}

// encodeChannel returns the stored form of a valid channel.
func encodeChannel(sealer Sealer, name string, c api.ChannelRequest) ([]byte, error) {
	to, err := url.Parse(c.URL)
	if err != nil {
		return nil, err
	}
	credentials, err := json.Marshal(c.ChannelCredentials)
	if err != nil {
		return nil, err
	}
	sealed, err := sealer.SealSecret(credentialsPurpose(name), credentials)
	if err != nil {
		return nil, err
	}
	return json.Marshal(storedChannel{ChannelSettings: c.ChannelSettings, Receiver: to.Scheme + "://" + to.Host, Sealed: sealed})
}

// Delete returns the swaps that delete a channel.
func Delete(sn *state.Snapshot, name string) ([]state.MetaSwap, error) {
	old := sn.Meta(metakey.ChannelPrefix + name)
	if old == nil {
		return nil, errNoChannel(name)
	}
	return []state.MetaSwap{{Key: metakey.ChannelPrefix + name, Old: old}, {Key: metakey.DeliveryPrefix + name, Old: sn.Meta(metakey.DeliveryPrefix + name)}}, nil
}

func errNoChannel(name string) error {
	return cluster.Errorf(cluster.CodeNotFound, "notification channel %.64q not found: `cluster notify list` shows the channels", name)
}

// RecordFailedTest returns the swap that marks a channel as failing, given the error of [Test]. ok is
// false if the error is not that of a delivery.
func RecordFailedTest(sn *state.Snapshot, name string, testErr error, now time.Time) (swap state.MetaSwap, ok bool) {
	failure, ok := errors.AsType[*sendError](testErr)
	if !ok || sn.Meta(metakey.ChannelPrefix+name) == nil {
		return swap, false
	}
	swap, err := swapDelivery(sn, name, func(d *deliveryState) { d.recordFailure(failure, now, d.NextAttempt) })
	return swap, err == nil
}

// RecordTest returns the swap that records a successful test. Queued messages are then retried at once.
func RecordTest(sn *state.Snapshot, name string, now time.Time) (state.MetaSwap, error) {
	if sn.Meta(metakey.ChannelPrefix+name) == nil {
		return state.MetaSwap{}, errNoChannel(name)
	}
	return swapDelivery(sn, name, func(d *deliveryState) { d.recordSuccess(now) })
}

func (d *deliveryState) clearError() {
	d.Error, d.FailingSince, d.NextAttempt = "", time.Time{}, time.Time{}
}

func (d *deliveryState) recordSuccess(now time.Time) {
	d.clearError()
	d.LastDelivery = now.UTC()
}

// recordFailure records a failed attempt. next is zero if there will be no other.
func (d *deliveryState) recordFailure(err error, now, next time.Time) {
	if d.Error == "" {
		d.FailingSince = now.UTC()
	}
	d.Error, d.NextAttempt = err.Error(), next.UTC()
}
