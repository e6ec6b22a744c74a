package bramah

import (
	"cmp"
	"encoding/json"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const maxInstanceBytes = 16 << 10

// Health is the health of a service instance.
type Health string

// A critical instance gets no calls while others are healthy.
const (
	HealthPassing  Health = "passing"
	HealthWarning  Health = "warning"
	HealthCritical Health = "critical"
)

// Instance is one server of a service. ID, Address and Port are required. The names of services and zones are DNS
// labels: 1 to 63 characters of a-z, 0-9 and "-", with no "-" at either end. An ID may also have capitals and "_.:@", and
// a tag any printable ASCII.
type Instance struct {
	ID       string
	Address  string // An IP address without brackets, or a host name.
	Port     int
	Weight   int  // Its share of the calls, up to 65,535. Zero means 1, unless the instance is draining.
	Draining bool // It gets no new calls. The registry stores this as weight 0. An operator may set it too.
	Zone     string
	Tags     []string          // Up to 64.
	Metadata map[string]string // Up to 64 entries.
	Health   Health            // The default is HealthPassing.
}

// HostPort returns the address in the form that [net.Dial] takes.
func (i Instance) HostPort() string { return net.JoinHostPort(i.Address, strconv.Itoa(i.Port)) }

// instanceFile is the JSON form of an instance.
type instanceFile struct {
	Address  string            `json:"address"`
	Port     int               `json:"port"`
	Weight   int               `json:"weight"`
	Zone     string            `json:"zone,omitempty"`
	Tags     []string          `json:"tags,omitempty"`
	Metadata map[string]string `json:"metadata,omitempty"`
	Health   Health            `json:"health"`
}

func (i Instance) encode() ([]byte, error) {
	f := instanceFile{i.Address, i.Port, cmp.Or(i.Weight, 1), i.Zone, i.Tags, i.Metadata, cmp.Or(i.Health, HealthPassing)}
	if i.Draining {
		f.Weight = 0
	}
	contents, err := json.Marshal(f)
	return contents, cmp.Or(err, checkID(i.ID), f.check(len(contents)))
}

func decodeInstance(id string, contents []byte) (Instance, error) {
	f := instanceFile{Weight: 1, Health: HealthPassing}
	if err := json.Unmarshal(contents, &f); err != nil {
		return Instance{}, err
	}
	return Instance{id, f.Address, f.Port, f.Weight, f.Weight == 0, f.Zone, f.Tags, f.Metadata, f.Health}, f.check(len(contents))
}

var (
	label       = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)
	instanceID  = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.:@-]{0,199}$`)
	instanceTag = regexp.MustCompile(`^[!-~]([ -~]{0,510}[!-~])?$`)
	metadataKey = regexp.MustCompile(`^[ -<>-~]{1,63}$`)
)

func (f instanceFile) check(size int) error {
	switch {
	case !isHost(f.Address):
		return invalid("the address %q must be an IP address or a lower-case host name, without a port", f.Address)
	case f.Port < 1 || f.Port > 65535:
		return invalid("the port is %d, but must be from 1 to 65535", f.Port)
	case f.Weight < 0 || f.Weight > 65535:
		return invalid("the weight is %d, but must be from 0 to 65535", f.Weight)
	case !slices.Contains([]Health{HealthPassing, HealthWarning, HealthCritical}, f.Health):
		return invalid("the health is %q, but must be passing, warning or critical", f.Health)
	case len(f.Tags) > 64 || len(f.Metadata) > 64 || size > maxInstanceBytes:
		return invalid("an instance has at most 64 tags, 64 metadata entries, and 16 KiB as JSON")
	}
	for key, value := range f.Metadata {
		if !metadataKey.MatchString(key) || len(value) > 1024 || !isText(value) {
			return invalid(`metadata %q: a key has 1 to 63 printable ASCII characters other than "=", `+
				"and a value up to 1,024 bytes without control characters", key)
		}
	}
	for _, tag := range f.Tags {
		if !instanceTag.MatchString(tag) {
			return invalid("the tag %q must have 1 to 512 printable ASCII characters, with no blank at either end", tag)
		}
	}
	if f.Zone == "" {
		return nil
	}
	return checkLabel("zone", f.Zone)
}

func checkID(id string) error {
	if !instanceID.MatchString(id) {
		return invalid(`the instance ID %q must have 1 to 200 ASCII letters, digits and "-_.:@", and begin with a letter or digit`, id)
	}
	return nil
}

func checkLabel(what, name string) error {
	if !label.MatchString(name) {
		return invalid(`the %s %q must have 1 to 63 characters of a-z, 0-9 and "-", with no "-" at either end`, what, name)
	}
	return nil
}

func isHost(address string) bool {
	if ip, err := netip.ParseAddr(address); err == nil {
		return ip.Zone() == ""
	}
	labels := strings.Split(address, ".")
	numeric := strings.Trim(labels[len(labels)-1], "0123456789") == ""
	return len(address) <= 253 && !numeric && !slices.ContainsFunc(labels, func(l string) bool { return !label.MatchString(l) })
}
