// Driver runs the Go client in the client scenarios. clients/README.md describes its protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"time"

	"bramah.example/bramah"
)

const timeout = time.Minute

type request struct {
	Op, Bug, Path, Value, Until, Service, ID string
	Workers, Each, Count, Permits            int
	Addresses                                []string
	Instance                                 bramah.Instance

	CAFile   string `json:"ca_file"`
	CertFile string `json:"cert_file"`
	LeaseMs  int    `json:"lease_ms"`
}

type reply map[string]any

func main() {
	var d driver
	err := d.serve(json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout))
	if d.client != nil {
		if err := d.client.Close(); err != nil {
			log.Print(err)
		}
	}
	if err != io.EOF {
		log.Fatal(err)
	}
}

func (d *driver) serve(in *json.Decoder, out *json.Encoder) error {
	for {
		var r request
		if err := in.Decode(&r); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		result, err := d.perform(ctx, r)
		cancel()
		if err != nil {
			result = reply{
				"error":             err.Error(),
				"session_expired":   errors.Is(err, bramah.ErrSessionExpired),
				"may_have_happened": errors.Is(err, bramah.ErrMayHaveBeenDone),
			}
		}
		if err := out.Encode(result); err != nil {
			return err
		}
	}
}
