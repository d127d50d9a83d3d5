// This file implements login through an identity provider, with OIDC or JWT.

package logincmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/server/api"
)

const providerLoginHelp = "Without STRING, or with one that contains no ACL token, you log in through an identity provider.\n" +
	"For an OIDC method, the command prints a URL to open in a browser on this host. From another\n" +
	"computer, forward the port first with `ssh -L 4649:localhost:4649 HOST`. For a JWT method, it\n" +
	"exchanges the provider's token from -login-token or CLUSTER_LOGIN_TOKEN, or the ID token of a\n" +
	"GitHub Actions job that has `permissions: id-token: write`."

func signInFlags() []cli.Flag {
	return []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(),
		&cli.StringFlag{Name: "method", Usage: "log in with auth `METHOD` instead of the default (see cluster acl auth-method list)"},
		&cli.StringFlag{Name: "type", Usage: "log in with the default auth method of `TYPE` OIDC or JWT"},
		&cli.StringFlag{Name: "login-token", Usage: "identity provider's `TOKEN`, @FILE or - for standard input"},
		&cli.StringFlag{Name: "audience", Value: "cluster", Usage: "audience `NAME` for the CI job's ID token, one of the method's BoundAudiences (default: cluster)"},
		&cli.StringFlag{Name: "oidc-callback-addr", Value: "localhost:4649", Usage: "OIDC callback address `HOST:PORT`; the method must allow http://HOST:PORT/oidc/callback (default: localhost:4649)"}}
}

// signInToCurrentCluster logs in through an identity provider to the cluster that commands already
// use. The new token replaces that of the saved login. Without a saved login, it is printed.
func signInToCurrentCluster(c *cli.Context) error {
	login, err := c.SavedLogin()
	if err != nil {
		return err
	}
	if login != nil {
		login.Secret = ""
		return completeLogin(c, *login)
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	token, err := signIn(c, client)
	if err == nil && !c.WantsStructured() {
		c.Out.Line("Successfully logged in: use the Secret ID with CLUSTER_TOKEN or -token\n")
	}
	if err != nil {
		return err
	}
	return display.PrintToken(c, token)
}

// signIn obtains an ACL token through an identity provider.
func signIn(c *cli.Context, client *api.Client) (*cluster.ACLToken, error) {
	m, err := selectAuthMethod(c, client)
	if err != nil {
		return nil, err
	}
	if m.Type == cluster.ACLMethodOIDC {
		return loginByBrowser(c, client, m.Name)
	}
	return loginByToken(c, client, m.Name)
}

// selectAuthMethod returns the auth method in -method, or else the only one, or else the default.
func selectAuthMethod(c *cli.Context, client *api.Client) (api.AuthMethodStub, error) {
	list, _, err := client.AuthMethods(c.Ctx(), api.Query{})
	if err != nil {
		return api.AuthMethodStub{}, err
	}
	name, kind := c.String("method"), strings.ToUpper(c.String("type"))
	if name == "" && kind == "" && c.Setting("login-token", "LOGIN_TOKEN", "") != "" {
		kind = cluster.ACLMethodJWT
	}
	fit, names := []api.AuthMethodStub{}, []string{}
	for _, m := range list {
		if kind != "" && m.Type != kind {
			continue
		}
		if m.Name == name {
			return m, nil
		}
		fit, names = append(fit, m), append(names, m.Name)
	}
	known := cmp.Or(strings.Join(names, ", "), "none")
	switch {
	case len(list) == 0:
		return api.AuthMethodStub{}, cluster.Errorf(cluster.CodeNotFound, "log in: the cluster has no auth methods: add one with `cluster acl auth-method create`, or pass a login token from `cluster access add` to `cluster login -`")
	case name != "" || len(fit) == 0:
		return api.AuthMethodStub{}, cluster.Errorf(cluster.CodeNotFound, "log in: auth method not found; available methods of type %s: %s", cmp.Or(cli.TruncateInput(kind), "OIDC or JWT"), known)
	case len(fit) == 1:
		return fit[0], nil
	}
	for _, m := range fit {
		if m.Default && m.Type == cmp.Or(kind, cluster.ACLMethodOIDC) {
			return m, nil
		}
	}
	return api.AuthMethodStub{}, cluster.Errorf(cluster.CodeInvalid, "log in: choose an auth method with -method: %s", known)
}

// loginByToken exchanges the provider's JWT for an ACL token.
func loginByToken(c *cli.Context, client *api.Client, method string) (*cluster.ACLToken, error) {
	token := c.Setting("login-token", "LOGIN_TOKEN", "")
	if name, file := strings.CutPrefix(token, "@"); file || token == "-" {
		text, err := cli.ReadText(c, name)
		if err != nil {
			return nil, fmt.Errorf("read login token: %w", err)
		}
		token = text
	}
	if token == "" {
		own, err := githubIDToken(c)
		if err != nil {
			return nil, fmt.Errorf("request the CI job's ID token: %w", err)
		}
		token = own
	}
	return client.Login(c.Ctx(), api.LoginRequest{AuthMethodName: method, LoginToken: strings.TrimSpace(token)})
}

// idTokenTimeout limits the request for a CI job's ID token.
const idTokenTimeout = 30 * time.Second

// githubIDToken requests the ID token of the current GitHub Actions job.
func githubIDToken(c *cli.Context) (string, error) {
	address, secret := c.App.Getenv("ACTIONS_ID_TOKEN_REQUEST_URL"), c.App.Getenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN")
	if address == "" || secret == "" {
		return "", cluster.Errorf(cluster.CodeInvalid, "no token is available: set -login-token or CLUSTER_LOGIN_TOKEN; in GitHub Actions the job needs `permissions: id-token: write`")
	}
	at, err := url.Parse(address)
	if err != nil {
		return "", err
	}
	q := at.Query()
	q.Set("audience", c.String("audience"))
	at.RawQuery = q.Encode()
	ctx, cancel := context.WithTimeout(c.Ctx(), idTokenTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, at.String(), nil)
	if err != nil {
		return "", err
	}
	request.Header.Set("Authorization", "Bearer "+secret)
	got, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer got.Body.Close()
	var resp struct{ Value string }
	if err := json.NewDecoder(io.LimitReader(got.Body, 1<<20)).Decode(&resp); err != nil || resp.Value == "" {
		return "", fmt.Errorf("%s responded with %s and no token", at.Host, got.Status)
	}
	return resp.Value, nil
}

// loginByBrowser runs the OIDC flow, with a callback server in this process.
func loginByBrowser(c *cli.Context, client *api.Client, method string) (*cluster.ACLToken, error) {
	at := c.String("oidc-callback-addr")
	host, _, err := net.SplitHostPort(at)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read flag -oidc-callback-addr: %w", err)
	}
	listener, err := net.Listen("tcp", at)
	if err != nil {
		return nil, fmt.Errorf("listen for the OIDC callback: %w: choose another port with -oidc-callback-addr", err)
	}
	defer listener.Close()
	_, port, err := net.SplitHostPort(listener.Addr().String())
	if err != nil {
		return nil, err
	}
	request := api.AuthURLRequest{AuthMethodName: method, RedirectURI: "http://" + net.JoinHostPort(host, port) + callbackPath, ClientNonce: rand.Text()}
	asked, err := client.AuthURL(c.Ctx(), request)
	if err != nil {
		return nil, err
	}
	address, err := url.Parse(asked.AuthURL)
	if err != nil {
		return nil, fmt.Errorf("parse the provider's URL: %w", err)
	}
	fmt.Fprintf(c.Out.ErrOut, "Open this URL in a browser to log in:\n\n%s\n\n", address)
	back, err := waitForOIDCCallback(c, listener, address.Query().Get("state"))
	if err != nil {
		return nil, err
	}
	return client.CompleteAuth(c.Ctx(), api.CompleteAuthRequest{AuthMethodName: method, ClientNonce: request.ClientNonce, RedirectURI: request.RedirectURI,
		State: back.Get("state"), Code: back.Get("code"), Iss: back.Get("iss")})
}

const callbackPath = "/oidc/callback"

// waitForOIDCCallback waits for a callback with the expected state and returns its query. It
// rejects all other requests.
func waitForOIDCCallback(c *cli.Context, listener net.Listener, state string) (url.Values, error) {
	received := make(chan url.Values, 1)
	server := &http.Server{ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		if r.URL.Path != callbackPath || q.Get("state") != state {
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprintln(w, "This login request is not active. Run `cluster login` again and open the URL that it prints.")
			return
		}
		fmt.Fprintln(w, "`cluster login` received the response. You can close this page and return to the terminal.")
		select {
		case received <- q:
		default: // the page was loaded twice
		}
	})}
	done := make(chan error, 1)
	go func() { done <- server.Serve(listener) }()
	var back url.Values
	var err error
	select {
	case back = <-received:
	case err = <-done:
		return nil, fmt.Errorf("wait for the OIDC callback: %w", err)
	case <-c.Ctx().Done():
		err = c.Ctx().Err()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Ctx()), time.Second) // let the browser receive the page
	defer cancel()
	if server.Shutdown(ctx) != nil {
		server.Close()
	}
	<-done
	if rejection := back.Get("error"); rejection != "" {
		return nil, cluster.Errorf(cluster.CodeForbidden, "log in: the provider denied the request: %s", strings.TrimSpace(cli.TruncateInput(rejection)+" "+cli.TruncateInput(back.Get("error_description"))))
	}
	return back, err
}
