// This file implements the WebSocket handshake by which browsers authenticate.

package web

import (
	"bufio"
	"bytes"
	"crypto/sha1"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	// handshakeTimeout is how long a WebSocket client may take to send its token.
	handshakeTimeout = 10 * time.Second
	// maxHandshakeSize limits the handshake message, in bytes.
	maxHandshakeSize = 32 << 10
)

// Constants from RFC 6455.
const (
	acceptGUID                                 = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
	frameText, frameClose                      = 0x81, 0x88 // with the FIN bit set
	closePolicy, closeInternal, maxCloseReason = 1008, 1011, 123
)

// WebSocketAuth authenticates WebSockets from browsers, which cannot set headers. With
// ?ws_handshake=true, the token is in the first message, {"version":1,"auth_token":"…"}, and must
// be read before the request is authorized. So this handler accepts the WebSocket, moves the token
// to the header, and connects the response of next to the open WebSocket.
func WebSocketAuth(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		key := hr.Header.Get("Sec-WebSocket-Key")
		if hr.URL.Query().Get("ws_handshake") != "true" || key == "" || !strings.EqualFold(hr.Header.Get("Upgrade"), "websocket") {
			next.ServeHTTP(w, hr)
			return
		}
		if err := CheckRequest(hr); err != nil {
			WriteError(w, err)
			return
		}
		conn, buffered, err := http.NewResponseController(w).Hijack()
		if err != nil {
			WriteError(w, cluster.Errorf(cluster.CodeInvalid, "open a WebSocket: the connection cannot be upgraded: %w", err))
			return
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(handshakeTimeout))
		sum := sha1.Sum([]byte(key + acceptGUID))
		fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: %s\r\n\r\n",
			base64.StdEncoding.EncodeToString(sum[:]))
		upgraded := &upgradedResponse{conn: conn, buffered: buffered, header: http.Header{}}
		token, err := readHandshakeToken(buffered)
		if err != nil {
			WriteError(upgraded, err)
		} else {
			conn.SetDeadline(time.Time{})
			hr = hr.Clone(hr.Context())
			hr.Header.Del("Sec-WebSocket-Extensions") // none was negotiated
			hr.Header.Del("Sec-WebSocket-Protocol")
			if token != "" {
				hr.Header.Set(api.HeaderToken, token)
			}
			next.ServeHTTP(upgraded, hr)
		}
		upgraded.finish()
	})
}

// readHandshakeToken reads the first WebSocket message and returns its token.
func readHandshakeToken(from io.Reader) (token string, err error) {
	invalid := func(why string) error {
		return cluster.Errorf(cluster.CodeInvalid, `with ws_handshake=true the first message must be {"version":1,"auth_token":"…"}: %s`, why)
	}
	head := make([]byte, 2, 10)
	if _, err := io.ReadFull(from, head); err != nil {
		return "", invalid("no message was received")
	}
	length, more := uint64(head[1]&0x7F), 0
	switch {
	case head[0] != frameText || head[1]&0x80 == 0:
		return "", invalid("it is not a text message")
	case length == 126:
		more = 2
	case length == 127:
		more = 8
	}
	rest := make([]byte, more+4) // the extended length and the masking key
	if _, err := io.ReadFull(from, rest); err != nil {
		return "", invalid("it is truncated")
	}
	switch more {
	case 2:
		length = uint64(binary.BigEndian.Uint16(rest))
	case 8:
		length = binary.BigEndian.Uint64(rest)
	}
	if length > maxHandshakeSize {
		return "", invalid("it is too long")
	}
	text, mask := make([]byte, length), rest[more:]
	if _, err := io.ReadFull(from, text); err != nil {
		return "", invalid("it is truncated")
	}
	for i := range text {
		text[i] ^= mask[i%4]
	}
	var message struct {
		Version int    `json:"version"`
		Token   string `json:"auth_token"`
	}
	if err := json.Unmarshal(text, &message); err != nil {
		return "", invalid("it has a different format")
	}
	if message.Version != 1 {
		return "", invalid(fmt.Sprintf("unknown version %d", message.Version))
	}
	return message.Token, nil
}

// upgradedResponse is the response writer for a WebSocket that is already open. It drops the
// handler's own upgrade response, and turns an error response into a close frame.
type upgradedResponse struct {
	conn      net.Conn
	buffered  *bufio.ReadWriter
	header    http.Header
	status    int
	errorBody bytes.Buffer
	hijacked  bool // the handler has taken over the connection
}

// Header returns headers that are never sent.
func (u *upgradedResponse) Header() http.Header { return u.header }

// WriteHeader records the status.
func (u *upgradedResponse) WriteHeader(status int) {
	if u.status == 0 {
		u.status = status
	}
}

// Write buffers the start of an error response as the close reason.
func (u *upgradedResponse) Write(p []byte) (int, error) {
	u.WriteHeader(http.StatusOK)
	if room := maxCloseReason - u.errorBody.Len(); room > 0 {
		u.errorBody.Write(p[:min(len(p), room)])
	}
	return len(p), nil
}

// Flush does nothing; finish sends the error.
func (u *upgradedResponse) Flush() {}

// Hijack hands over the WebSocket. A handler that has not called WriteHeader writes its own
// response headers to the connection, and they are stripped.
func (u *upgradedResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	u.hijacked = true
	if u.status == http.StatusSwitchingProtocols {
		return u.conn, u.buffered, nil
	}
	return u.conn, bufio.NewReadWriter(u.buffered.Reader, bufio.NewWriter(&headerStripper{dst: u.conn})), nil
}

// finish closes the WebSocket with the error, unless the handler has taken it over.
func (u *upgradedResponse) finish() {
	if u.hijacked {
		return
	}
	code := uint16(closePolicy)
	if u.status >= http.StatusInternalServerError {
		code = closeInternal
	}
	reason := strings.ToValidUTF8(u.errorBody.String(), "")
	frame := binary.BigEndian.AppendUint16([]byte{frameClose, byte(2 + len(reason))}, code)
	u.conn.SetDeadline(time.Now().Add(handshakeTimeout))
	if _, err := u.conn.Write(append(frame, reason...)); err != nil {
		return
	}
	io.Copy(io.Discard, io.LimitReader(u.buffered, maxHandshakeSize)) // until the client has read the frame and closes
}

// headerStripper discards HTTP response headers and forwards what follows.
type headerStripper struct {
	dst    io.Writer
	header []byte // nil once the headers have ended
	done   bool
}

// Write forwards the part of p that follows the headers.
func (h *headerStripper) Write(p []byte) (int, error) {
	if h.done {
		return h.dst.Write(p)
	}
	h.header = append(h.header, p...)
	_, behind, ended := bytes.Cut(h.header, []byte("\r\n\r\n"))
	if !ended {
		return len(p), nil
	}
	h.done, h.header = true, nil
	if len(behind) == 0 {
		return len(p), nil
	}
	if _, err := h.dst.Write(behind); err != nil {
		return 0, err
	}
	return len(p), nil
}
