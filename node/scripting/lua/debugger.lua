-- The Lua side of the debugger: it stops a script at lines and inspects the stack.
--
-- The host parses the user's commands.

local host, errors, watch, compiling, redis = ...

local concat, error, getinfo, getlocal = table.concat, error, debug.getinfo, debug.getlocal
local create, resume = coroutine.create, coroutine.resume
local format, gsub, next, select = string.format, string.gsub, next, select
local sethook, tostring, type, xpcall = debug.sethook, tostring, type, xpcall
local compile, error_table, plain_error = compiling.compile, errors.error_table, errors.plain_error

local SCRIPT, SNIPPET = "@user_script", "@ldb_eval"
local DEPTH_MAX = 10
local LINES_PER_POLL = 2000

local show

-- Formats a table as a list if it is one, otherwise as pairs.
local function show_table(value, depth)
    local list, pairs, expected, is_list = {}, {}, 1, true
    for key, element in next, value do
        is_list = is_list and key == expected
        local shown = show(element, depth)
        list[expected], pairs[expected] = shown, "[" .. show(key, depth) .. "]=" .. shown
        expected = expected + 1
    end
    return "{" .. concat(is_list and list or pairs, "; ") .. "}"
end

-- Formats a value for display.
function show(value, depth)
    if depth == DEPTH_MAX then
        return "<max recursion level reached! Nested table?>"
    end
    local kind = type(value)
    if kind == "string" then
        return host.quoted(value)
    elseif kind == "number" then
        return format("%g", value)
    elseif kind == "table" then
        return show_table(value, depth + 1)
    elseif kind == "nil" or kind == "boolean" then
        return tostring(value)
    end
    return '"' .. gsub(tostring(value), ": ", "@", 1) .. '"'
end

-- Whether a stack level, counted from the caller, belongs to the script.
local function is_script(level)
    local info = getinfo(level + 1, "S")
    return info and info.source == SCRIPT
end

-- Prints the innermost local variable with this name.
local function print_variable(name)
    local level = 3
    while getinfo(level, "S") do
        local position, found, value = 1, nil, nil
        if is_script(level) then
            found, value = getlocal(level, position)
        end
        while found do
            if found == name then
                return host.debug_print("<value> " .. show(value, 0))
            end
            position = position + 1
            found, value = getlocal(level, position)
        end
        level = level + 1
    end
    if name == "ARGV" or name == "KEYS" then
        return host.debug_print("<value> " .. show(compiling.global(name), 0))
    end
    host.debug_print("No such variable.")
end

-- Prints all local variables of the stopped function.
local function print_variables()
    local position, count = 1, 0
    local name, value = getlocal(3, position)
    while name do
        if name ~= "(*temporary)" then
            host.debug_print("<value> " .. name .. " = " .. show(value, 0))
            count = count + 1
        end
        position = position + 1
        name, value = getlocal(3, position)
    end
    if count == 0 then
        host.debug_print("No local variables in the current context.")
    end
end

-- Prints the call stack, innermost first.
local function trace()
    local level = 3
    local info = getinfo(level, "Snl")
    while info do
        if info.source == SCRIPT then
            host.debug_frame(level == 3, info.name or "top level", info.currentline)
        end
        level = level + 1
        info = getinfo(level, "Snl")
    end
end

-- Evaluates an expression or statement. It runs in its own coroutine, because Lua calls no hook inside a hook
-- and an endless loop could not be killed.
local function evaluate(code)
    local chunk = compile("return " .. code, SNIPPET)
    local message
    if not chunk then
        chunk, message = compile(code, SNIPPET)
    end
    if not chunk then
        return host.debug_print("<error> " .. tostring(message))
    end
    local thread = create(function()
        return xpcall(chunk, plain_error)
    end)
    watch.watch(thread)
    local _, ok, value = resume(thread)
    watch.unwatch(thread)
    host.debug_print(ok and "<retval> " .. show(value, 0) or "<error> " .. tostring(value))
end

local lines_left = LINES_PER_POLL

-- Called at each line, and polls the host periodically. A count hook would also count this hook's
-- instructions, and become due while it cannot be called.
local function hook(_, line)
    lines_left = lines_left - 1
    if lines_left == 0 then
        lines_left = LINES_PER_POLL
        local killed = host.poll()
        if killed then
            error(error_table(killed), 0)
        end
    end
    if getinfo(2, "S").source ~= SCRIPT or not host.debug_stops(line) then
        return
    end
    local request, argument = host.debug_next()
    while request do
        if request == "variable" then
            print_variable(argument)
        elseif request == "variables" then
            print_variables()
        elseif request == "trace" then
            trace()
        elseif request == "eval" then
            evaluate(argument)
        else
            error(error_table(argument), 0)
        end
        request, argument = host.debug_next()
    end
end

function redis.breakpoint()
    return host.debug_break()
end

function redis.debug(...)
    if not host.is_debugged() then
        return
    end
    local shown = {}
    for position = 1, select("#", ...) do
        shown[position] = show((select(position, ...)), 0)
    end
    host.debug_say(concat(shown, ", "))
end

-- Turns debugging on or off.
return function(on)
    if on then
        sethook(hook, "l")
    else
        watch.watch()
    end
end
