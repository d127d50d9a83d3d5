// This file implements `cluster operator api`.

package operatorcmd

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

func operatorAPI(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "api", Short: "send a request to the HTTP API and print the raw response", Args: "PATH [BODY-FILE|-]", MinArgs: 1, MaxArgs: 2,
		Example:       "cluster operator api /v1/jobs\ncluster operator api -X PUT /v1/jobs job.json",
		Flags:         []cli.Flag{&cli.StringFlag{Name: "X", Usage: "HTTP `METHOD`: GET, PUT or DELETE (default: GET, or PUT with a body)"}},
		RunWithClient: callAPI,
	})
}

func callAPI(c *cli.Context, client *api.Client) error {
	target, err := url.Parse(c.Args().First())
	if err != nil || target.IsAbs() {
		return fmt.Errorf("read path %q: expected a path such as /v1/jobs?prefix=web", cli.TruncateInput(c.Args().First()))
	}
	path := "/" + strings.TrimPrefix(target.EscapedPath(), "/")
	if !strings.HasPrefix(path, "/v1/") && !strings.HasPrefix(path, "/.well-known/") {
		path = "/v1" + path
	}
	q := api.Query{Params: target.Query(), Namespace: target.Query().Get("namespace")} // overrides -namespace and the environment
	method, body, err := requestBody(c)
	if err != nil {
		return err
	}
	var resp json.RawMessage
	switch method {
	case http.MethodGet:
		stream, err := client.Stream(c.Ctx(), path, q)
		if err != nil {
			return err
		}
		defer stream.Close()
		_, err = io.Copy(c.App.Stdout, stream)
		return err
	case http.MethodPut, http.MethodPost:
		var in any
		if body != nil {
			in = body
		}
		_, err = client.Put(c.Ctx(), path, q, in, &resp)
	case http.MethodDelete:
		_, err = client.Delete(c.Ctx(), path, q, &resp)
	default:
		return fmt.Errorf("read flag -X %q: expected GET, PUT or DELETE", cli.TruncateInput(method))
	}
	if err != nil {
		return err
	}
	return c.Out.JSON(resp)
}

// requestBody returns the HTTP method, from -X or implied by a body, and the body, or nil.
func requestBody(c *cli.Context) (string, io.Reader, error) {
	method := strings.ToUpper(c.String("X"))
	if c.NArg() < 2 {
		return cmp.Or(method, http.MethodGet), nil, nil
	}
	method = cmp.Or(method, http.MethodPut)
	if c.Args().Get(1) == "-" {
		return method, c.Stdin(), nil
	}
	text, err := os.ReadFile(c.Args().Get(1))
	if err != nil {
		return "", nil, fmt.Errorf("read body: %w", err)
	}
	return method, strings.NewReader(string(text)), nil
}
