// Package pb contains the messages generated from the .proto files in crates/wire/proto.
package pb

//go:generate go run -C ../../tools ./generate
