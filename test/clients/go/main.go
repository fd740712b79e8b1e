// Sends each case of cases.json through the generated types, and prints the results. Argument: the gateway's URL.
// The test writes the table argumentTypes.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"strings"
)

func main() {
	var cases []struct {
		Kind        string
		Body, Query json.RawMessage
	}
	check(json.Unmarshal(must(os.ReadFile("cases.json")), &cases))
	client := reflect.ValueOf(must(NewClientWithResponses(os.Args[1])))
	for _, one := range cases {
		name := "Echo" + strings.ToUpper(one.Kind[:1]) + one.Kind[1:]
		post := client.MethodByName(name + "PostWithResponse")
		arguments := must(json.Marshal(decode(one.Body, argumentTypes[name]).Interface()))
		call(post, reflect.Zero(post.Type().In(2)), decode(arguments, post.Type().In(3)))
		get := client.MethodByName(name + "WithResponse")
		call(get, decode(one.Query, get.Type().In(2)))
	}
}

func decode(text []byte, generated reflect.Type) reflect.Value {
	value := reflect.New(generated)
	check(json.Unmarshal(text, value.Interface()))
	return value.Elem()
}

// call prints the typed result, or else the problem.
func call(operation reflect.Value, arguments ...reflect.Value) {
	common := []reflect.Value{reflect.ValueOf(context.Background()), reflect.ValueOf("a")}
	returned := operation.Call(append(common, arguments...))
	if !returned[1].IsNil() {
		panic(returned[1].Interface())
	}
	response := returned[0].Elem()
	if result := response.FieldByName("JSON200"); result.IsNil() {
		fmt.Printf("%q\n", response.FieldByName("Body").Bytes())
	} else {
		fmt.Printf("%s\n", must(json.Marshal(result.Interface())))
	}
}

func must[Value any](value Value, err error) Value {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
