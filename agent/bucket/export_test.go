package bucket

import "net/http"

// Intercept sends the bucket's requests to a RoundTripper instead of the network.
func (b *Bucket) Intercept(to http.RoundTripper) {
	b.transport.Protocols = new(http.Protocols)
	b.transport.Protocols.SetHTTP1(true) // HTTP/2 would register https itself
	b.transport.RegisterProtocol(b.address.Scheme, to)
}
