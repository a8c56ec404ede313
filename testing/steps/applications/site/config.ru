# An application that takes a moment to load.
sleep 2
run ->(env) { [200, { "Content-Type" => "text/plain" }, [env["rack.input"].read.then { _1.empty? ? "hello" : _1 }]] }
