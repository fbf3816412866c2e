-- Compiles source into a function in the sandbox. Bytecode is rejected, because crafted bytecode can break
-- the interpreter.

local host, environment = ...

local byte, dump, loadstring, setfenv, type = string.byte, string.dump, loadstring, setfenv, type
local pcall, prepare = pcall, host.prepare

local function is_bytecode(chunk)
    return type(chunk) == "string" and byte(chunk) == 27
end

local function in_environment(chunk, message)
    if chunk then
        return setfenv(chunk, environment)
    end
    return chunk, message
end

-- Compiles a script. The host inspects its bytecode and may patch it.
local function compile(source, name)
    if is_bytecode(source) then
        return nil, "bad code in precompiled chunk"
    end
    local chunk, message = loadstring(source, name)
    if chunk then
        chunk = loadstring(prepare(dump(chunk)), name)
    end
    return in_environment(chunk, message)
end

-- The bytecode of a function, or false if that does not tell what it calls: `setfenv` can replace its globals.
local function bytecode(callback)
    local is_lua, dumped = pcall(dump, callback)
    return is_lua and not host.deprecated_api and dumped
end

-- Returns a global as scripts see it.
local function global(name)
    return environment[name]
end

return {
    is_bytecode = is_bytecode,
    in_environment = in_environment,
    compile = compile,
    bytecode = bytecode,
    global = global,
}
