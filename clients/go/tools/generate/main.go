// Generate compiles the client's .proto files to Go, without protoc. Run it with "go generate ./...".
package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/pluginpb"
)

// The folders are relative to the tools module.
const (
	sourceFolder = "../../../crates/wire/proto"
	targetFolder = "../internal/pb"
	goPackage    = "bramah.example/bramah/internal/pb"
)

var sources = []string{"bramah/v1/bramah.proto", "bramah/leader/v1/leader.proto"}

func main() {
	if err := errors.Join(generate(), writeChecksums()); err != nil {
		log.Fatal(err)
	}
}

func generate() error {
	compiler := protocompile.Compiler{Resolver: &protocompile.SourceResolver{ImportPaths: []string{sourceFolder}}}
	files, err := compiler.Compile(context.Background(), sources...)
	if err != nil {
		return err
	}
	request := &pluginpb.CodeGeneratorRequest{FileToGenerate: sources, Parameter: new("module=" + goPackage)}
	for _, file := range files {
		request.ProtoFile = append(request.ProtoFile, protodesc.ToFileDescriptorProto(file))
		*request.Parameter += ",M" + file.Path() + "=" + goPackage
	}
	response, err := runPlugin(request)
	if err != nil {
		return fmt.Errorf("protoc-gen-go: %w", err)
	}
	for _, file := range response.File {
		if err := os.WriteFile(filepath.Join(targetFolder, file.GetName()), []byte(file.GetContent()), 0o644); err != nil {
			return err
		}
	}
	return nil
}

func runPlugin(request *pluginpb.CodeGeneratorRequest) (*pluginpb.CodeGeneratorResponse, error) {
	input, err := proto.Marshal(request)
	if err != nil {
		return nil, err
	}
	plugin := exec.Command("go", "tool", "protoc-gen-go")
	plugin.Stdin, plugin.Stderr = bytes.NewReader(input), os.Stderr
	output, err := plugin.Output()
	if err != nil {
		return nil, err
	}
	response := new(pluginpb.CodeGeneratorResponse)
	if err := proto.Unmarshal(output, response); err != nil {
		return nil, err
	}
	if response.Error != nil {
		return nil, errors.New(response.GetError())
	}
	return response, nil
}

// writeChecksums lets a test notice a changed source without running the generator.
func writeChecksums() error {
	var sums []byte
	for _, name := range sources {
		source, err := os.ReadFile(filepath.Join(sourceFolder, name))
		if err != nil {
			return err
		}
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(source), name)
	}
	return os.WriteFile(filepath.Join(targetFolder, "sources.sha256"), sums, 0o644)
}
