// This file formats email, and sends it by SMTP.

package notify

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"net/smtp"
	"net/textproto"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// smtpPorts has the default port of each URL scheme.
var smtpPorts = map[string]string{"smtp": "587", "smtps": "465", "smtp+insecure": "25"}

// formatEmail returns the message with its headers.
func formatEmail(from *mail.Address, to []*mail.Address, m api.Notification) []byte {
	recipients := lists.Strings(to)
	var b bytes.Buffer
	for _, header := range [][2]string{
		{"From", from.String()},
		{"To", strings.Join(recipients, ",\r\n ")},
		{"Subject", strings.ReplaceAll(encodeHeader(m.Title), "?= =?", "?=\r\n =?")},
		{"Date", m.Time.Format(time.RFC1123Z)},
		{"Message-ID", "<" + m.ID + from.Address[strings.LastIndexByte(from.Address, '@'):] + ">"},
		{"Auto-Submitted", "auto-generated"},
		{"MIME-Version", "1.0"},
		{"Content-Type", "text/plain; charset=utf-8"},
		{"Content-Transfer-Encoding", "quoted-printable"},
	} {
		fmt.Fprintf(&b, "%s: %s\r\n", header[0], header[1])
	}
	b.WriteString("\r\n")
	body := quotedprintable.NewWriter(&b)
	fmt.Fprintf(body, "%s\n\n%s\n", m.Title, m.Text)
	body.Close()
	return b.Bytes()
}

func sendEmail(ctx context.Context, c api.ChannelRequest, server *url.URL, m api.Notification) error {
	var addresses []*mail.Address // the sender, and then the recipients
	for _, text := range append([]string{c.From}, c.To...) {
		address, err := mail.ParseAddress(text)
		if err != nil {
			return err
		}
		addresses = append(addresses, address)
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(server.Hostname(), cmp.Or(server.Port(), smtpPorts[server.Scheme])))
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	client, err := openSMTP(conn, c, server)
	if err != nil {
		return err
	}
	return submit(client, addresses[0], addresses[1:], m)
}

// openSMTP greets the server, starts TLS and logs in.
func openSMTP(conn net.Conn, c api.ChannelRequest, server *url.URL) (*smtp.Client, error) {
	config := tlsConfig(c.ChannelSettings)
	config.ServerName = server.Hostname()
	peer, _ := conn.RemoteAddr().(*net.TCPAddr)
	if server.Scheme == "smtps" {
		conn = tls.Client(conn, config)
	}
	client, err := smtp.NewClient(conn, server.Hostname())
	if err == nil {
		hostname, _ := os.Hostname()
		err = client.Hello(helloName(hostname, conn.LocalAddr()))
	}
	if err != nil {
		return nil, fmt.Errorf("greet %s: %w", server.Host, err)
	}
	if offered, _ := client.Extension("STARTTLS"); server.Scheme == "smtp" && !offered {
		return nil, fmt.Errorf("%s does not offer STARTTLS: use smtps:// if it expects TLS at once, or smtp+insecure:// for no TLS", server.Host)
	}
	if server.Scheme == "smtp" {
		if err := client.StartTLS(config); err != nil {
			return nil, fmt.Errorf("start TLS with %s: %w", server.Host, err)
		}
	}
	if server.User == nil {
		return client, nil
	}
	if server.Scheme == "smtp+insecure" && (peer == nil || !peer.IP.IsLoopback()) {
		return nil, errors.New("a password is not sent to another host without TLS: use smtp:// or smtps://")
	}
	if err := client.Auth(&passwordAuth{user: server.User.Username(), password: password(c.ChannelCredentials, server)}); err != nil {
		return nil, fmt.Errorf("log in to %s: %w", server.Host, err)
	}
	return client, nil
}

// helloName returns the argument of EHLO, which must be a fully qualified domain name or an address
// literal (RFC 5321, section 4.1.4). Strict servers also reject names that cannot be public.
func helloName(hostname string, local net.Addr) string {
	hostname = strings.TrimSuffix(hostname, ".")
	address, isTCP := local.(*net.TCPAddr)
	switch {
	case !isTCP, !slices.Contains([]string{"", ".local", ".localdomain", ".lan", ".internal"}, path.Ext(hostname)):
		return hostname
	case address.IP.To4() == nil:
		return "[IPv6:" + address.IP.String() + "]"
	}
	return "[" + address.IP.String() + "]"
}

// submit sends the message to the recipients that the server accepts.
func submit(client *smtp.Client, from *mail.Address, to []*mail.Address, m api.Notification) error {
	if err := client.Mail(from.Address); err != nil {
		return fmt.Errorf("send from %s: %w", from.Address, err)
	}
	var refused []error
	for _, address := range to {
		if err := client.Rcpt(address.Address); err != nil {
			if refused = append(refused, fmt.Errorf("send to %s: %w", address.Address, err)); !isPermanent(err) {
				return errors.Join(refused...)
			}
		}
	}
	if len(refused) == len(to) {
		return errors.Join(refused...)
	}
	data, err := client.Data()
	if err == nil {
		_, err = data.Write(formatEmail(from, to, m))
	}
	if err == nil {
		err = data.Close()
	}
	if err != nil {
		return &sendError{text: "send the message: " + err.Error(), permanent: isPermanent(err)}
	}
	_ = client.Quit() // the server has accepted the message
	if len(refused) > 0 {
		return &sendError{text: errors.Join(refused...).Error() + "; the other recipients got the message", permanent: true}
	}
	return nil
}

func isPermanent(err error) bool {
	reply, ok := errors.AsType[*textproto.Error](err)
	return ok && reply.Code >= 500
}

// passwordAuth logs in with PLAIN, or with LOGIN on servers such as Microsoft's that lack it.
type passwordAuth struct {
	user, password string
	prompts        int
}

func (a *passwordAuth) Start(server *smtp.ServerInfo) (string, []byte, error) {
	switch {
	case slices.Contains(server.Auth, "PLAIN"):
		return "PLAIN", []byte("\x00" + a.user + "\x00" + a.password), nil
	case slices.Contains(server.Auth, "LOGIN"):
		return "LOGIN", nil, nil
	}
	return "", nil, errors.New("the server offers neither AUTH PLAIN nor AUTH LOGIN: remove the user from the URL if it needs none")
}

func (a *passwordAuth) Next(_ []byte, more bool) ([]byte, error) {
	if !more {
		return nil, nil
	}
	switch a.prompts++; a.prompts {
	case 1:
		return []byte(a.user), nil
	case 2:
		return []byte(a.password), nil
	}
	return nil, errors.New("the server asks for more than a user and a password")
}
