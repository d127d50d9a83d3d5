package passthrough

import (
	"net/http"
	"strings"
)

// MoveWebSocketHeaders moves the Sec-WebSocket-* headers, and spells them as RFC 6455 does.
// net/http writes "Sec-Websocket-", which some servers and embedded clients do not recognize.
func MoveWebSocketHeaders(to, from http.Header) {
	for name, values := range from {
		if rest, ok := strings.CutPrefix(name, "Sec-Websocket-"); ok {
			delete(from, name)
			to["Sec-WebSocket-"+rest] = values
		}
	}
}
