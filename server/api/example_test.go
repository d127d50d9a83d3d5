package api_test

import (
	"context"
	"fmt"
	"log"

	"github.com/cluster/cluster/server/api"
)

func Example() {
	client, err := api.New(api.Config{Address: "http://127.0.0.1:4646"})
	if err != nil {
		log.Fatal(err)
	}
	jobs, _, err := client.Jobs(context.Background(), api.Query{})
	if err != nil {
		log.Fatal(err)
	}
	for _, job := range jobs {
		fmt.Println(job.ID, job.Status)
	}
}
