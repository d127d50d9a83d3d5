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
	// handshakeTimeout is how long somebody who has opened a WebSocket may take to say who he is.
	handshakeTimeout = 10 * time.Second
	// maxHandshakeSize is the length of the longest message that says so.
	maxHandshakeSize = 32 << 10
)

// What RFC 6455 calls things.
const (
	acceptGUID                                 = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
	frameText, frameClose                      = 0x81, 0x88 // whole messages
	closePolicy, closeInternal, maxCloseReason = 1008, 1011, 123
)

// Introduced has next answer requests that carry their token where it looks for it. A page in a browser can give a WebSocket no header:
// with ?ws_handshake=true it says its token in the first message, {"version":1,"auth_token":"…"}, before anybody has looked at what it
// asks for. So the WebSocket begins here, and what next answers to the same request is heard in it.
func Introduced(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		key := hr.Header.Get("Sec-WebSocket-Key")
		if hr.URL.Query().Get("ws_handshake") != "true" || key == "" || !strings.EqualFold(hr.Header.Get("Upgrade"), "websocket") {
			next.ServeHTTP(w, hr)
			return
		}
		if err := Guard(hr); err != nil {
			Refuse(w, err)
			return
		}
		conn, buffered, err := http.NewResponseController(w).Hijack()
		if err != nil {
			Refuse(w, cluster.Errorf(cluster.CodeInvalid, "open a WebSocket: the connection cannot be upgraded: %w", err))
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
			Refuse(upgraded, err)
		} else {
			conn.SetDeadline(time.Time{})
			hr = hr.Clone(hr.Context())
			hr.Header.Del("Sec-WebSocket-Extensions") // none was agreed on
			hr.Header.Del("Sec-WebSocket-Protocol")
			if token != "" {
				hr.Header.Set(api.HeaderToken, token)
			}
			next.ServeHTTP(upgraded, hr)
		}
		upgraded.finish()
	})
}

// readHandshakeToken reads the message that says who has opened the WebSocket.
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
	rest := make([]byte, more+4) // the length, and what the text is masked with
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

// upgradedResponse is the answer to a request whose WebSocket has begun before: what it says of that is left out, and a refusal ends the WebSocket.
type upgradedResponse struct {
	conn      net.Conn
	buffered  *bufio.ReadWriter
	header    http.Header
	status    int
	errorBody bytes.Buffer
	hijacked  bool // by who speaks in the WebSocket
}

// Header is that of an answer which nobody gets.
func (u *upgradedResponse) Header() http.Header { return u.header }

// WriteHeader begins the answer.
func (u *upgradedResponse) WriteHeader(status int) {
	if u.status == 0 {
		u.status = status
	}
}

// Write takes the words of a refusal.
func (u *upgradedResponse) Write(p []byte) (int, error) {
	u.WriteHeader(http.StatusOK)
	if room := maxCloseReason - u.errorBody.Len(); room > 0 {
		u.errorBody.Write(p[:min(len(p), room)])
	}
	return len(p), nil
}

// Flush does nothing: a refusal is said when it is whole.
func (u *upgradedResponse) Flush() {}

// Hijack hands over the WebSocket. Who has not begun the answer writes its head into it.
func (u *upgradedResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	u.hijacked = true
	if u.status == http.StatusSwitchingProtocols {
		return u.conn, u.buffered, nil
	}
	return u.conn, bufio.NewReadWriter(u.buffered.Reader, bufio.NewWriter(&headerStripper{dst: u.conn})), nil
}

// finish says why nobody speaks in the WebSocket, if that is so.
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
	io.Copy(io.Discard, io.LimitReader(u.buffered, maxHandshakeSize)) // until the other end has heard it, and closes
}

// headerStripper passes on what is written behind the head of an answer.
type headerStripper struct {
	dst    io.Writer
	header []byte // nil when it has ended
	done   bool
}

// Write writes what does not belong to the head.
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
