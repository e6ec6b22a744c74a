package bramah

import (
	"testing"

	"bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/transport"
)

func TestCellsGetTheTokenOnlyOverTLSIfTheFirstDid(t *testing.T) {
	config := Config{Addresses: []string{"https://east"}, Token: "secret"}
	dialer := check.Must(config.resolveOther([]string{"west:7501"})).Dialer.(*transport.Dialer)
	check.Equal(t, dialer.Token, "secret")
	check.Equal(t, dialer.TLS != nil, true)
}
