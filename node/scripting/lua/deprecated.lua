-- The functions that Lua removed after 5.1, for `lua-enable-deprecated-api`. They can inspect and change only
-- a script's own functions.

local errors, tables, environment = ...

local error, getfenv, getinfo, getmetatable = error, getfenv, debug.getinfo, getmetatable
local newproxy, rawset, setfenv, setmetatable, type = newproxy, rawset, setfenv, setmetatable, type

local functions = {}

-- Resolves a function or stack level. The result is false or nil unless it is the script's own.
local function own_function(given)
    local info
    if type(given) == "number" then
        info = given > 0 and getinfo(given + 2, "fS")
    elseif type(given) == "function" then
        info = getinfo(given, "fS")
    end
    return info and info.what ~= "C" and not errors.is_ours(info) and info.func
end

function functions.getfenv(given)
    local found = own_function(given == nil and 1 or given)
    return found and getfenv(found) or environment
end

function functions.setfenv(given, fields)
    local found = own_function(given)
    if type(fields) ~= "table" then
        error("bad argument #2 to 'setfenv' (table expected, got " .. type(fields) .. ")")
    elseif not found then
        error("'setfenv' cannot change environment of given object")
    end
    return setfenv(found, fields)
end

-- Finalizers are dropped: they would run during any allocation, where no hook can interrupt them.
local without_finalizer = {
    __metatable = false,
    __newindex = function(metatable, name, value)
        if name ~= "__gc" then
            rawset(metatable, name, value)
        end
    end,
}

function functions.newproxy(given)
    if given ~= true then
        return newproxy(given)
    end
    local proxy = newproxy(true)
    tables.without_finalizers[setmetatable(getmetatable(proxy), without_finalizer)] = true
    return proxy
end

return functions
