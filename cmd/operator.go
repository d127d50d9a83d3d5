// This file implements `cluster operator api`.

package cmd

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) operatorAPI() *cli.Command {
	return app.newCommand(commandSpec{
		name: "api", short: "send a request to the HTTP API and print the raw response", args: "PATH [BODY-FILE|-]", minArgs: 1, maxArgs: 2,
		example: "cluster operator api /v1/jobs\ncluster operator api -X PUT /v1/jobs job.json",
		flags:   []cli.Flag{&cli.StringFlag{Name: "X", Usage: "HTTP `METHOD`: GET, PUT or DELETE (default: GET, or PUT with a body)"}},
		run:     callAPI,
	})
}

func callAPI(c *cmdContext) error {
	client, err := c.client()
	if err != nil {
		return err
	}
	target, err := url.Parse(c.Args().First())
	if err != nil || target.IsAbs() {
		return fmt.Errorf("read path %q: expected a path such as /v1/jobs?prefix=web", truncateInput(c.Args().First()))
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
		stream, err := client.Stream(c.ctx(), path, q)
		if err != nil {
			return err
		}
		defer stream.Close()
		_, err = io.Copy(c.app.stdout, stream)
		return err
	case http.MethodPut, http.MethodPost:
		var in any
		if body != nil {
			in = body
		}
		_, err = client.Put(c.ctx(), path, q, in, &resp)
	case http.MethodDelete:
		_, err = client.Delete(c.ctx(), path, q, &resp)
	default:
		return fmt.Errorf("read flag -X %q: expected GET, PUT or DELETE", truncateInput(method))
	}
	if err != nil {
		return err
	}
	return c.out.JSON(resp)
}

// requestBody returns the HTTP method, from -X or implied by a body, and the body, or nil.
func requestBody(c *cmdContext) (string, io.Reader, error) {
	method := strings.ToUpper(c.String("X"))
	if c.NArg() < 2 {
		if method == "" {
			method = http.MethodGet
		}
		return method, nil, nil
	}
	if method == "" {
		method = http.MethodPut
	}
	if c.Args().Get(1) == "-" {
		return method, c.stdin(), nil
	}
	text, err := os.ReadFile(c.Args().Get(1))
	if err != nil {
		return "", nil, fmt.Errorf("read body: %w", err)
	}
	return method, strings.NewReader(string(text)), nil
}
