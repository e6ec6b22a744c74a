package bramah

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/grpc"

	"bramah.example/bramah/internal/session"
	"bramah.example/bramah/internal/transport"
)

const (
	defaultPort  = "7501"
	devAddresses = "127.0.0.1:7501,127.0.0.1:7511,127.0.0.1:7521"
	maxNameBytes = 256
)

// Config has the settings of a client. Only Addresses is required.
type Config struct {
	// Addresses are those of one or more replicas, as HOST:PORT. The port defaults to 7501, and the prefix https://
	// enables TLS. The client learns the other replicas from the cell.
	Addresses []string
	// FixedAddresses restricts the client to Addresses. Set it if the members' own addresses are unreachable, as
	// behind a tunnel.
	FixedAddresses bool
	// ExpectCell is the name of the cell. A replica of another cell counts as a failed address. By default, the client
	// stays with the first cell that it reaches.
	ExpectCell string
	// WaitForCell lets [Connect] wait for as long as its context lasts, so that a worker can start during an outage.
	// It logs a warning after each Timeout.
	WaitForCell bool

	// CAFile has the cell's certificate authority in PEM. The default is the system's trust store. This field and
	// each of the next four enable TLS. The files are read for each connection, so renewing them needs no restart.
	CAFile string
	// CertFile has the client's certificate in PEM.
	CertFile string
	// KeyFile has the certificate's key. The default is CertFile.
	KeyFile string
	// ServerName is the name to verify in the replicas' certificates. The default is the host of each address.
	ServerName string
	// TLS is for credentials that are not in files. The four fields above override the matching parts of it.
	TLS *tls.Config

	// Token identifies the client, and takes precedence over a certificate.
	Token string
	// TokenFile is an alternative to Token. It is read for each connection.
	TokenFile string

	// Name describes the client in "bramah session ls". The default names the program, its process and its host.
	Name string
	// Lease is how long the session outlives a dead client, from 1 s to 60 s. The default is 12 s.
	Lease time.Duration
	// Grace is how long jeopardy may last before the client gives up its session. The default is 45 s.
	Grace time.Duration
	// Timeout limits each call whose context has no deadline. The default is 10 s.
	Timeout time.Duration
	// CacheBytes limits the memory of all caches of the client in one cell. The default is 64 MiB.
	CacheBytes int
	// Logger receives changes of the connection and the session, and background failures. The default is [slog.Default].
	Logger *slog.Logger
	// Hooks report calls and the state of the session, for metrics and tracing.
	Hooks Hooks
	// DialOptions apply to each gRPC connection, for example to add a stats handler or a stream interceptor. All calls
	// share one stream, so use Hooks to observe single calls. The client opens the connections and does TLS itself, so a
	// dialer or transport credentials have no effect.
	DialOptions []grpc.DialOption
}

// ConfigFromEnv reads the variables that the command line uses: BRAMAH_ADDRESSES, BRAMAH_EXPECT_CELL, BRAMAH_CA_FILE,
// BRAMAH_CERT_FILE, BRAMAH_CERT_KEY_FILE, BRAMAH_SERVER_NAME and BRAMAH_TOKEN_FILE.
// The addresses default to those of "bramah dev".
func ConfigFromEnv() Config {
	separator := func(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) }
	return Config{
		Addresses:  strings.FieldsFunc(cmp.Or(os.Getenv("BRAMAH_ADDRESSES"), devAddresses), separator),
		ExpectCell: os.Getenv("BRAMAH_EXPECT_CELL"),
		CAFile:     os.Getenv("BRAMAH_CA_FILE"),
		CertFile:   os.Getenv("BRAMAH_CERT_FILE"),
		KeyFile:    os.Getenv("BRAMAH_CERT_KEY_FILE"),
		ServerName: os.Getenv("BRAMAH_SERVER_NAME"),
		TokenFile:  os.Getenv("BRAMAH_TOKEN_FILE"),
	}
}

func (c Config) validate() error {
	switch {
	case len(c.Addresses) == 0:
		return invalid("Addresses is empty; give the client address of a replica, such as localhost:7501")
	case c.Lease != 0 && (c.Lease < time.Second || c.Lease > time.Minute):
		return invalid("Lease is %v, but must be from 1s to 60s", c.Lease)
	case c.Grace < 0 || c.Timeout < 0 || c.CacheBytes < 0:
		return invalid("Grace, Timeout and CacheBytes must not be negative")
	case len(c.Name) > maxNameBytes || !utf8.ValidString(c.Name):
		return invalid("Name must be UTF-8 of at most %d bytes", maxNameBytes)
	case len(c.ExpectCell) > maxNameBytes || !isText(c.ExpectCell) || strings.Contains(c.ExpectCell, "/"):
		return invalid("ExpectCell is %.100q, but must be the name of a cell, such as east", c.ExpectCell)
	case c.Token != "" && c.TokenFile != "":
		return invalid("set either Token or TokenFile, not both")
	case c.KeyFile != "" && c.CertFile == "":
		return invalid("KeyFile is set without CertFile")
	}
	return nil
}

// resolve checks the settings and fills in the defaults.
func (c Config) resolve() (session.Config, error) {
	resolved := session.Config{
		FixedAddresses: c.FixedAddresses, Cell: c.ExpectCell, Name: cmp.Or(c.Name, processName()), Lease: c.Lease,
		Grace: cmp.Or(c.Grace, 45*time.Second), Timeout: cmp.Or(c.Timeout, 10*time.Second),
		CacheBytes: cmp.Or(c.CacheBytes, 64<<20), Logger: cmp.Or(c.Logger, slog.Default()),
	}
	c.Hooks.install(&resolved)
	if err := c.validate(); err != nil {
		return resolved, err
	}
	schemes := map[string]bool{}
	for _, text := range c.Addresses {
		scheme, address, err := parseAddress(text)
		if err != nil {
			return resolved, err
		}
		if schemes[scheme] = true; !slices.Contains(resolved.Addresses, address) {
			resolved.Addresses = append(resolved.Addresses, address)
		}
	}
	var err error
	resolved.Dialer, err = c.dialer(schemes)
	return resolved, err
}

// resolveOther returns the settings for another cell. A client that uses TLS does so everywhere.
func (c Config) resolveOther(addresses []string) (session.Config, error) {
	secure := func(address string) bool { return strings.HasPrefix(strings.TrimSpace(address), "https://") }
	if c.TLS == nil && slices.ContainsFunc(c.Addresses, secure) {
		c.TLS = new(tls.Config)
	}
	c.Addresses = addresses
	return c.resolve()
}

func (c Config) dialer(schemes map[string]bool) (*transport.Dialer, error) {
	dialer := &transport.Dialer{
		TLS: c.TLS.Clone(), CAFile: c.CAFile, CertFile: c.CertFile, KeyFile: c.KeyFile, ServerName: c.ServerName,
		Token: c.Token, TokenFile: c.TokenFile, Options: slices.Clone(c.DialOptions),
	}
	if c.TLS == nil && (schemes["https"] || cmp.Or(c.CAFile, c.CertFile, c.ServerName) != "") {
		dialer.TLS = new(tls.Config)
	}
	if dialer.TLS != nil && schemes["http"] {
		return nil, invalid("an address begins with http://, but other settings ask for TLS; use https://")
	}
	if err := dialer.Check(); err != nil {
		return nil, invalid("%w", err)
	}
	return dialer, nil
}

func parseAddress(text string) (scheme, address string, err error) {
	scheme, rest, found := strings.Cut(strings.TrimSpace(text), "://")
	if !found {
		scheme, rest = "", scheme
	}
	rest = strings.TrimSuffix(rest, "/")
	host, port, err := net.SplitHostPort(rest)
	if err != nil {
		host, port, err = net.SplitHostPort(rest + ":" + defaultPort)
	}
	number, portErr := strconv.ParseUint(port, 10, 16)
	if err != nil || portErr != nil || number == 0 || host == "" || strings.ContainsAny(host, "/@,; ") ||
		!slices.Contains([]string{"", "http", "https"}, scheme) {
		return "", "", invalid("%q is not one address of the form HOST:PORT, [IPv6]:PORT or https://HOST:PORT", text)
	}
	return scheme, net.JoinHostPort(host, port), nil
}

func processName() string {
	// The name is only a hint for people, so a missing part does no harm.
	program, _ := os.Executable()
	host, _ := os.Hostname()
	name := fmt.Sprintf("%s (pid %d on %s)", filepath.Base(program), os.Getpid(), host)
	return strings.ToValidUTF8(name[:min(len(name), maxNameBytes)], "")
}
