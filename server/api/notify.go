// This file implements the types and client of notification channels.

package api

import (
	"context"
	"time"
)

// The routes of notification channels. If authentication is not required, they are still limited to
// the nodes' operators.
var (
	ChannelsList = Route{Method: "GET", Path: "/v1/notify/channels", Needs: WriteOperator, Global: true}
	// ChannelWrite creates a channel, or with ?replace=true also replaces one.
	ChannelWrite  = Route{Method: "PUT", Path: "/v1/notify/channel/{channel}", Needs: WriteOperator, Kind: Write, Global: true}
	ChannelDelete = Route{Method: "DELETE", Path: "/v1/notify/channel/{channel}", Needs: WriteOperator, Kind: Write, Global: true}
	// ChannelTest has the leader send a test message, and fails with CodeRejected if it is not delivered.
	ChannelTest = Route{Method: "PUT", Path: "/v1/notify/channel/{channel}/test", Needs: WriteOperator, Kind: Write, Global: true}
)

func problemRoutes() []Route {
	return []Route{ProblemsList, IncidentsList, ChannelsList, ChannelWrite, ChannelDelete, ChannelTest}
}

// ChannelType is the protocol and message format of a notification channel.
type ChannelType string

// The channel types.
const (
	ChannelWebhook ChannelType = "webhook" // posts a Notification as JSON
	ChannelSlack   ChannelType = "slack"
	ChannelDiscord ChannelType = "discord"
	ChannelNtfy    ChannelType = "ntfy"
	ChannelEmail   ChannelType = "email"
	// ChannelHeartbeat gets no messages. The leader requests its URL regularly.
	ChannelHeartbeat ChannelType = "heartbeat"
)

// ChannelSettings are the settings of a channel that are not secret. Zero values select the defaults.
type ChannelSettings struct {
	Type     ChannelType
	Label    string       `json:",omitempty"` // names the cluster in messages
	Severity Severity     `json:",omitempty"` // the lowest that is sent
	Delay    TextDuration `json:",omitzero"`  // how long a problem must last, or be gone, before a message
	Interval TextDuration `json:",omitzero"`  // between heartbeats
	From     string       `json:",omitempty"` // the sender of email
	To       []string     `json:",omitempty"` // its recipients
	CA       string       `json:",omitempty"` // PEM; replaces the system's CAs for the receiver
}

// ChannelCredentials are encrypted at rest, and no route returns them.
type ChannelCredentials struct {
	URL     string
	Secret  string            `json:",omitempty"` // the password of the URL's user, or else a bearer token
	Headers map[string]string `json:",omitempty"`
}

// ChannelRequest is the body of ChannelWrite.
type ChannelRequest struct {
	ChannelSettings
	ChannelCredentials
}

// Channel is a notification channel and the status of its deliveries.
type Channel struct {
	Name string
	ChannelSettings
	Receiver string // the scheme and host of its URL

	LastDelivery time.Time `json:",omitzero"` // for a heartbeat, the first since the last failure
	Queued       int       // messages that await delivery
	Dropped      int       // messages that were given up on
	Error        string    `json:",omitempty"` // of the last attempt; "" if it succeeded
	FailingSince time.Time `json:",omitzero"`
	NextAttempt  time.Time `json:",omitzero"` // of a failed message
}

// NotificationStatus is the reason for a Notification.
type NotificationStatus string

// The reasons for a notification.
const (
	NotificationFiring   NotificationStatus = "firing" // problems have started, or have become critical
	NotificationResolved NotificationStatus = "resolved"
	NotificationTest     NotificationStatus = "test"
)

// Notification is one message, and the body of a webhook request.
type Notification struct {
	ID       string // the same in each attempt to deliver it
	Status   NotificationStatus
	Severity Severity // the highest of its problems
	Time     time.Time
	Label    string `json:",omitempty"` // of the channel
	Title    string
	Text     string    // the problems as plain text
	Problems []Problem // resolved ones have no Detail, Remedy or Command
	Omitted  int       `json:",omitempty"` // further problems that did not fit
}

// Channels lists the notification channels by name.
func (c *Client) Channels(ctx context.Context, q Query) ([]Channel, error) {
	out, _, err := read[[]Channel](ctx, c, ChannelsList.Path, q)
	return out, err
}

// PutChannel creates a notification channel. Without replace, it fails if the name exists.
func (c *Client) PutChannel(ctx context.Context, name string, channel ChannelRequest, replace bool) error {
	q := Query{}.withFlag("replace", replace)
	return c.write(ctx, ChannelWrite.URL(name), q, channel)
}

// DeleteChannel deletes a notification channel and its undelivered messages.
func (c *Client) DeleteChannel(ctx context.Context, name string) error {
	return c.remove(ctx, ChannelDelete.URL(name), Query{})
}

// TestChannel sends a test message, and returns when the receiver has accepted it.
func (c *Client) TestChannel(ctx context.Context, name string) error {
	return c.write(ctx, ChannelTest.URL(name), Query{}, nil)
}
